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

// Ids of the codecs that are spoken (org.apache.seata.core.serializer.SerializerType).
const (
	CodecSeata    byte = 1
	CodecProtobuf byte = 2
	CodecHessian  byte = 22
	// CodecGRPC is what Java's clients from 2.3 use over gRPC.
	CodecGRPC byte = 40
)

// coding turns messages into bodies and back. appendBody appends to dst and
// leaves it unchanged on an error; decode keeps nothing of body. Codecs whose
// bodies name Java's classes read and write those of a Java package.
type coding struct {
	appendBody func(dst []byte, m protocol.Message, names codec.Names) ([]byte, error)
	decode     func(body []byte) (protocol.Message, codec.Names, error)
}

// codingOf returns the codec with the id for frames of the version. Its error
// wraps ErrCodec. Of CodecSeata in version 0 it only encodes: bodyReader.decode
// needs more than the body to decode that.
func codingOf(version, id byte) (coding, error) {
	switch id {
	case CodecSeata:
		switch version {
		case frame.V0:
			return coding{appendBody: appendNative0}, nil
		case frame.V2:
			return coding{appendNative2, decodeNative2}, nil
		}
		return coding{appendNative, decodeNative}, nil
	case CodecProtobuf:
		return coding{pb.Append, pb.Decode}, nil
	case CodecGRPC:
		return coding{pb.AppendAny, pb.DecodeAny}, nil
	case CodecHessian:
		return coding{hessian.Append, hessian.Decode}, nil
	}
	return coding{}, fmt.Errorf("%w: codec %d (%s)%s; set seata.transport.serialization to seata, protobuf or hessian at the peer",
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

// CodecNames are the names of the codecs that are spoken, as Seata's setting
// transport.serialization has them.
func CodecNames() []string { return []string{"seata", "protobuf", "hessian"} }

// CodecByName returns the id of the codec with the name, in any letter case.
// The error wraps ErrCodec and lists the valid names.
func CodecByName(name string) (byte, error) {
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

// unsupportedCodecReason explains why a codec of Seata's is not spoken: in the body of each the
// sender names the classes that the receiver builds, and what it may name is
// known to a Java process only. Such bodies have a history of running code of
// the sender's choice, and no layout that could be checked.
func unsupportedCodecReason(id byte) string {
	switch codecName(id) {
	case "unknown":
		return ""
	case "grpc":
		return " is for gRPC"
	}
	return " is refused because its bodies choose the Java classes to build and have no fixed layout"
}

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

// encoding is how the messages of one side are written.
type encoding struct {
	codec, compressor byte
	names             codec.Names
}

// keepExpanded is the largest decompressed body whose memory a connection keeps.
const keepExpanded = 16 << 10

// bodyReader takes messages out of frames. It belongs to the reader goroutine.
type bodyReader struct {
	compressors *compress.Pool
	limit       int    // of a decompressed body, in bytes
	expanded    []byte // the memory of the last decompressed body
}

// message decodes f's body, of which the result keeps nothing. The error is a
// *BodyError.
func (r *bodyReader) message(f *frame.Frame) (protocol.Message, codec.Names, error) {
	m, names, err := r.decode(f)
	if err == nil {
		return m, names, nil
	}
	e := &BodyError{Codec: f.Codec, Compressor: f.Compressor, RequestID: f.ID, Err: err}
	var ce *codec.Error
	if errors.As(err, &ce) {
		e.Type = ce.Type
	}
	return nil, names, e
}

func (r *bodyReader) decode(f *frame.Frame) (protocol.Message, codec.Names, error) {
	if f.Version == frame.V0 && f.Codec == CodecSeata {
		m, err := decode0(f)
		return m, codec.Apache, err
	}
	c, err := codingOf(f.Version, f.Codec)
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
	if cap(body) <= keepExpanded {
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

// pack returns the body of m in the encoding, for a frame of the version.
func pack(compressors *compress.Pool, version byte, e encoding, m protocol.Message) ([]byte, error) {
	c, err := codingOf(version, e.codec)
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

// asCodecError makes an unsupported compressor an ErrCodec too.
func asCodecError(err error) error {
	if errors.Is(err, compress.ErrUnsupported) {
		return fmt.Errorf("%w: %w", ErrCodec, err)
	}
	return err
}
