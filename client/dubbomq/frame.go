package dubbomq

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/dubbo/impl"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"github.com/apache/dubbo-go-hessian2/java_exception"
	"google.golang.org/protobuf/proto"

	"github.com/qiao-tx/qiao/client/carry"
)

// maxFrame limits the size of a Dubbo frame, in bytes. It leaves room for the message's properties within RocketMQ's
// default limit of 4 MiB.
const maxFrame = 4_000_000

// recoverAsError turns a panic into an error, and must be deferred. It is needed because dubbo-go's codec panics on
// values of unexpected types.
func recoverAsError(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("malformed call or reply: %v", r)
	}
}

// encode encodes p as a Dubbo frame, with Hessian 2.
func encode(p impl.DubboPackage) (frame []byte, err error) {
	defer recoverAsError(&err)
	p.Header.SerialID = constant.SHessian2
	frame, err = impl.NewDubboCodec(nil).Encode(p)
	if len(frame) > maxFrame {
		return nil, fmt.Errorf("a message of %d bytes exceeds the limit of %d: send less", len(frame), maxFrame)
	}
	return frame, err
}

// decode decodes a Dubbo frame into p. It accepts only Hessian 2, so that the sender of a message cannot choose the
// deserializer.
func decode(frame []byte, p *impl.DubboPackage) (err error) {
	defer recoverAsError(&err)
	if len(frame) < impl.HEADER_LENGTH || frame[0] != impl.MAGIC_HIGH || frame[1] != impl.MAGIC_LOW {
		return errors.New("the message is not a Dubbo frame")
	}

	// The header consists of 2 magic bytes, the flags, the status, an id of 8 bytes, and a body size of 4 bytes.
	flags := frame[2]
	status := frame[3]
	p.Header.ID = int64(binary.BigEndian.Uint64(frame[4:]))
	size := binary.BigEndian.Uint32(frame[12:])
	body := frame[impl.HEADER_LENGTH:]
	isRequest := flags&impl.FLAG_REQUEST != 0
	switch {
	case flags&impl.SERIAL_MASK != constant.SHessian2:
		return errors.New("unsupported serialization: set serialization=hessian2")
	case size > maxFrame || int(size) > len(body):
		return fmt.Errorf("a frame of %d bytes is cut short or exceeds the limit of %d", size, maxFrame)
	case p.IsRequest() != isRequest, p.IsResponse() && status != impl.Response_OK:
		return fmt.Errorf("unexpected frame with flags %#x and status %d", flags, status)
	}
	return impl.HessianSerializer{}.Unmarshal(body[:size], p) // Java adds padding after the body.
}

// decodeRequest decodes a request frame, and returns its invocation and its id. It returns the id even if the body is
// invalid, so that the error can be sent as a reply.
func decodeRequest(frame []byte) (*invocation.RPCInvocation, int64, error) {
	p := impl.DubboPackage{Header: impl.DubboHeader{Type: impl.PackageRequest}}
	if err := decode(frame, &p); err != nil {
		return nil, p.Header.ID, err
	}
	body := p.Body.(map[string]any)
	attachments := body[impl.AttachmentsKey].(map[string]any)
	for key, value := range attachments {
		if value == "" && carry.IsKey(key) { // Outside of a transaction, Java sends null, which is decoded as "".
			delete(attachments, key)
		}
	}
	attachments[constant.InterfaceKey] = p.Service.Interface
	return invocation.NewRPCInvocation(p.Service.Method, body[impl.ArgsKey].([]any), attachments), p.Header.ID, nil
}

// encodeReply encodes r as the reply frame for the request with the given id.
func encodeReply(id int64, r result.Result) ([]byte, error) {
	value, err := marshalProtobuf(r.Result())
	if err != nil {
		return nil, err
	}
	if encoded, ok := value.([]byte); ok && len(encoded) == 0 {
		value = nil // Hessian encodes empty bytes as null, which dubbo-go rejects as a value.
	}
	// Do not announce this provider's shutdown. A consumer has one invoker for all providers, and would stop using that
	// invoker.
	attachments := maps.Clone(r.Attachments())
	delete(attachments, constant.GracefulShutdownClosingKey)
	return encode(impl.DubboPackage{
		Header: impl.DubboHeader{Type: impl.PackageResponse, ID: id, ResponseStatus: impl.Response_OK},
		Body:   &impl.ResponsePayload{RspObj: value, Exception: r.Error(), Attachments: attachments},
	})
}

// decodeReply decodes a reply frame, and stores its value in the pointer into. A Protobuf message arrives as Hessian
// bytes, so it needs a second decoding step.
func decodeReply(frame []byte, into any) (result.Result, error) {
	if into == nil {
		into = new(any)
	}
	payload := &impl.ResponsePayload{RspObj: into}
	var encoded []byte
	message, isProtobuf := into.(proto.Message)
	if isProtobuf {
		payload.RspObj = &encoded
	}
	err := decode(frame, &impl.DubboPackage{Header: impl.DubboHeader{Type: impl.PackageResponse}, Body: payload})
	reply := &result.RPCResult{Rest: into, Err: payload.Exception, Attrs: payload.Attachments}
	if err != nil {
		return reply, err
	}
	if isProtobuf && payload.Exception == nil {
		return reply, proto.Unmarshal(encoded, message)
	}
	return reply, nil
}

// failedResult returns a failed result whose error is a java.lang.RuntimeException, so that Java consumers can decode it
// too.
func failedResult(err error) result.Result {
	return &result.RPCResult{Err: java_exception.NewRuntimeException("dubbomq: " + err.Error())}
}
