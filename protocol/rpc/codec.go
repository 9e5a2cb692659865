package rpc

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/hessian"
	"github.com/qiao-tx/qiao/protocol/native"
	"github.com/qiao-tx/qiao/protocol/pb"
)

// The ids of the supported codecs, as in org.apache.seata.core.serializer.SerializerType.
const (
	CodecSeata    byte = 1
	CodecProtobuf byte = 2
	CodecHessian  byte = 22
	// CodecGRPC is used over gRPC by Java clients since Seata 2.3.
	CodecGRPC byte = 40
)

// codecFuncs holds the functions of one codec. appendBody appends the encoded message to dst, and leaves dst unchanged
// on an error. decode returns a message that does not alias body. The codec.Names value matters only to codecs whose
// bodies contain Java class names.
type codecFuncs struct {
	appendBody func(dst []byte, m protocol.Message, names codec.Names) ([]byte, error)
	decode     func(body []byte) (protocol.Message, codec.Names, error)
}

// codecFuncsOf returns the codec with the given id for a frame version, or an error that wraps ErrCodec. For CodecSeata in
// version 0, the result has no decode function: the message's type is in the frame header there, so bodyReader.decode
// handles that case itself.
func codecFuncsOf(version, id byte) (codecFuncs, error) {
	switch id {
	case CodecSeata:
		switch version {
		case frame.V0:
			return codecFuncs{appendBody: appendNative0}, nil
		case frame.V2:
			return codecFuncs{appendNative2, decodeNative2}, nil
		}
		return codecFuncs{appendNative, decodeNative}, nil
	case CodecProtobuf:
		return codecFuncs{pb.Append, pb.Decode}, nil
	case CodecGRPC:
		return codecFuncs{pb.AppendAny, pb.DecodeAny}, nil
	case CodecHessian:
		return codecFuncs{hessian.Append, hessian.Decode}, nil
	}
	return codecFuncs{}, fmt.Errorf("%w: codec %d (%s)%s; set seata.transport.serialization to seata, protobuf or hessian at the peer",
		ErrCodec, id, codecName(id), unsupportedCodecReason(id))
}

func appendNative(dst []byte, m protocol.Message, _ codec.Names) ([]byte, error) {
	return native.Append(dst, m)
}

func decodeNative(body []byte) (protocol.Message, codec.Names, error) {
	m, err := native.Decode(body)
	return m, codec.Apache, err
}

func appendNative0(dst []byte, m protocol.Message, _ codec.Names) ([]byte, error) {
	return native.AppendFields(dst, m)
}

func appendNative2(dst []byte, m protocol.Message, _ codec.Names) ([]byte, error) {
	return native.AppendV2(dst, m)
}

func decodeNative2(body []byte) (protocol.Message, codec.Names, error) {
	m, err := native.DecodeV2(body)
	return m, codec.Apache, err
}

// CodecNames returns the names of the supported codecs, as they are spelled in Seata's setting transport.serialization.
func CodecNames() []string { return []string{"seata", "protobuf", "hessian"} }

// CodecByName returns the id of the codec with the name, in any letter case.
// The error wraps ErrCodec and lists the valid names.
func CodecByName(name string) (byte, error) {
	// There is no table of names, so try every id. That also finds the codecs that
	// are known but refused.
	for id := range byte(math.MaxUint8) {
		if !strings.EqualFold(codecName(id), name) {
			continue
		}
		if slices.Contains(CodecNames(), codecName(id)) {
			return id, nil
		}
		return 0, fmt.Errorf("%w: %q%s; valid are %s", ErrCodec, name, unsupportedCodecReason(id), strings.Join(CodecNames(), ", "))
	}
	return 0, fmt.Errorf("%w: %q; valid are %s", ErrCodec, name, strings.Join(CodecNames(), ", "))
}

// unsupportedCodecReason returns the phrase with which an error message explains why a codec is refused.
//
// In the refused codecs, such as Kryo, the sender names the Java classes that the receiver must instantiate, and only a
// Java process knows which classes are possible. These formats have a history of remote code execution, and have no
// fixed layout that could be validated.
func unsupportedCodecReason(id byte) string {
	switch codecName(id) {
	case "unknown":
		return ""
	case "grpc":
		return " is for gRPC"
	}
	return " is refused because its bodies choose the Java classes to build and have no fixed layout"
}

// codecName returns Seata's name for a codec id, or "unknown". The plain numbers are the ids of Seata's codecs that
// Qiao refuses.
func codecName(id byte) string {
	switch id {
	case CodecSeata:
		return "seata"
	case CodecProtobuf:
		return "protobuf"
	case CodecHessian:
		return "hessian"
	case 4:
		return "kryo"
	case 8:
		return "fst"
	case CodecGRPC:
		return "grpc"
	case 50:
		return "jackson"
	case 86:
		return "fury"
	case 87:
		return "fory"
	case 100:
		return "fastjson2"
	}
	return "unknown"
}

// encoding specifies how a message is encoded: its codec, its compressor, and the Java package of its class names.
type encoding struct {
	codec, compressor byte
	names             codec.Names
}

// maxRetainedDecompressionBytes is the size of the largest decompression buffer that a connection keeps for reuse.
const maxRetainedDecompressionBytes = 16 << 10

// bodyReader decompresses and decodes the bodies of frames. Only the reader goroutine may use it.
type bodyReader struct {
	compressors *compress.Pool
	limit       int    // the maximum size of a decompressed body, in bytes
	expanded    []byte // the decompression buffer, reused between frames
}

// decodeMessage decodes the body of f. The message does not alias the body. An error is a *BodyError.
func (r *bodyReader) decodeMessage(f *frame.Frame) (protocol.Message, codec.Names, error) {
	m, names, err := r.decode(f)
	if err == nil {
		return m, names, nil
	}
	e := &BodyError{Codec: f.Codec, Compressor: f.Compressor, RequestID: f.ID, Err: err}
	var codecErr *codec.Error
	if errors.As(err, &codecErr) {
		e.Type = codecErr.Type
	}
	return nil, names, e
}

// decode decompresses and decodes the body of f. Unlike decodeMessage, it does not wrap errors in a *BodyError.
func (r *bodyReader) decode(f *frame.Frame) (protocol.Message, codec.Names, error) {
	if f.Version == frame.V0 && f.Codec == CodecSeata {
		m, err := decode0(f)
		return m, codec.Apache, err
	}
	c, err := codecFuncsOf(f.Version, f.Codec)
	if err != nil {
		return nil, 0, err
	}
	if f.Compressor == compress.None {
		return c.decode(f.Body)
	}
	body, err := r.compressors.Expand(r.expanded, f.Compressor, f.Body, r.limit)
	if err != nil {
		return nil, 0, asCodecError(err)
	}
	if cap(body) <= maxRetainedDecompressionBytes {
		r.expanded = body
	}
	return c.decode(body)
}

// decode0 decodes the body of a frame of version 0, whose type is in the header.
func decode0(f *frame.Frame) (protocol.Message, error) {
	code := protocol.TypeCode(f.TypeCode)
	m, n, err := native.Next(code, f.Body)
	switch {
	case err != nil:
		return nil, err
	case m == nil:
		return nil, &codec.Error{Op: "decode", Type: code, Offset: len(f.Body), Err: codec.ErrTruncated}
	case n < len(f.Body):
		return nil, &codec.Error{Op: "decode", Type: code, Offset: n, Err: fmt.Errorf("%w: bytes follow it", codec.ErrInvalid)}
	}
	return m, nil
}

// encodeAndCompress encodes and compresses m, and returns the body for a frame of the given version.
func encodeAndCompress(compressors *compress.Pool, version byte, e encoding, m protocol.Message) ([]byte, error) {
	c, err := codecFuncsOf(version, e.codec)
	if err != nil {
		return nil, err
	}
	body, err := c.appendBody(nil, m, e.names)
	if err != nil {
		return nil, err
	}
	packed, err := compressors.Append(nil, e.compressor, body)
	return packed, asCodecError(err)
}

// asCodecError wraps the error for an unsupported compressor so that it also matches ErrCodec. Other errors are
// returned unchanged.
func asCodecError(err error) error {
	if errors.Is(err, compress.ErrUnsupported) {
		return fmt.Errorf("%w: %w", ErrCodec, err)
	}
	return err
}
