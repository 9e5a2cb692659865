package grpcservice

import (
	"context"
	"encoding/json"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// withNumbers makes numbers of the integers of 64 bits in a message. Protobuf's JSON form
// has them as texts, for the sake of JavaScript.
func withNumbers(v any, m protoreflect.MessageDescriptor) any {
	switch m.FullName() {
	case "google.protobuf.Int64Value", "google.protobuf.UInt64Value":
		return number(v)
	}
	object, ok := v.(map[string]any)
	if !ok {
		return v
	}
	for i := range m.Fields().Len() {
		field := m.Fields().Get(i)
		item, there := object[field.JSONName()]
		if !there {
			continue
		}
		switch item := item.(type) {
		case []any:
			for n := range item {
				item[n] = valueOf(item[n], field)
			}
		case map[string]any:
			if !field.IsMap() {
				valueOf(item, field)
				continue
			}
			for key := range item {
				item[key] = valueOf(item[key], field.MapValue())
			}
		default:
			object[field.JSONName()] = valueOf(item, field)
		}
	}
	return v
}

func valueOf(v any, field protoreflect.FieldDescriptor) any {
	switch field.Kind() {
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return number(v)
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return withNumbers(v, field.Message())
	}
	return v
}

func number(v any) any {
	if text, ok := v.(string); ok {
		return json.Number(text)
	}
	return v
}

// withTexts returns the request with strings for the numbers that arrived as text, which may be meant for fields of
// the type string. It returns nil if there are none.
func withTexts(ctx context.Context, input []any) []byte {
	_, view := fromtext.Split(fromtext.Join(input, fromtext.FromContext(ctx).Input))
	if view == nil {
		return nil
	}
	text, _ := json.Marshal(view.([]any)[0]) // Invoke has marshalled the same tree
	return text
}
