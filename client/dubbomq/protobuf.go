package dubbomq

import (
	"fmt"
	"reflect"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"google.golang.org/protobuf/proto"
)

// marshalProtobuf encodes value if it is a Protobuf message, and returns other values unchanged. The encoded bytes are
// then sent as a Hessian value.
func marshalProtobuf(value any) (any, error) {
	if m, ok := value.(proto.Message); ok {
		return proto.Marshal(m)
	}
	return value, nil
}

// unmarshalArguments decodes the arguments that the called method declares as Protobuf messages, and replaces them in
// inv.
func unmarshalArguments(url *common.URL, inv base.Invocation) error {
	service := common.ServiceMap.GetServiceByServiceKey(Name, url.ServiceKey())
	if service == nil || service.Method()[inv.MethodName()] == nil {
		return nil // This is a generic call, or an unknown method that dubbo-go will report.
	}
	arguments := inv.Arguments()
	for i, declared := range service.Method()[inv.MethodName()].ArgsType() {
		zero, ok := reflect.Zero(declared).Interface().(proto.Message)
		if !ok || i >= len(arguments) {
			continue
		}
		encoded, ok := arguments[i].([]byte)
		if !ok && arguments[i] != nil {
			return fmt.Errorf("argument %d of %s is a %T: pass a %v", i+1, inv.MethodName(), arguments[i], declared)
		}
		m := zero.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(encoded, m); err != nil {
			return fmt.Errorf("argument %d of %s is not a %v: %w", i+1, inv.MethodName(), declared, err)
		}
		arguments[i] = m
	}
	return nil
}
