package grpc

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/qiao-tx/qiao/protocol/frame"
)

// Over gRPC, Seata's clients send each message as a GrpcMessageProto, which has an
// id, a message type, a head map of string pairs, and a body. These are the same
// parts as in a frame of Seata's TCP protocol. This file converts between the two
// forms, so that the rest of the server sees only frames.

// Fields of GrpcMessageProto.
const (
	fieldID          = 1
	fieldMessageType = 2
	fieldHead        = 3
	fieldBody        = 4
)

// Fields of an entry of a Protobuf map.
const (
	fieldEntryKey   = 1
	fieldEntryValue = 2
)

// These keys of the head map carry the fields of a frame's header that GrpcMessageProto lacks.
const (
	keyCodec      = "codec-type"
	keyCompressor = "compress-type"
)

// codecDefault is the codec of a message without the key codec-type. It is Java's codec GRPC.
const codecDefault = 40

// errMessage means that a gRPC message cannot be converted to a frame.
var errMessage = errors.New("malformed GrpcMessageProto")

// appendFrame converts the GrpcMessageProto b to a Seata frame, and appends the frame to dst. On failure it returns dst
// unchanged, and an error that wraps errMessage or an error from package frame.
func appendFrame(dst, b []byte) ([]byte, error) {
	f := frame.Frame{Version: frame.V1, Codec: codecDefault}
	for len(b) > 0 {
		number, wireType, n := protowire.ConsumeTag(b)
		if n < 0 {
			return dst, fmt.Errorf("%w: %w", errMessage, protowire.ParseError(n))
		}
		size := protowire.ConsumeFieldValue(number, wireType, b[n:])
		if size < 0 {
			return dst, fmt.Errorf("%w: field %d: %w", errMessage, number, protowire.ParseError(size))
		}
		if err := readField(&f, number, wireType, b[n:n+size]); err != nil {
			return dst, err
		}
		b = b[n+size:]
	}
	if f.MessageType > frame.HeartbeatResponse {
		return dst, fmt.Errorf("%w: messageType %d, known are 0 to %d", errMessage, f.MessageType, frame.HeartbeatResponse)
	}
	if err := moveKeysToHeader(&f); err != nil {
		return dst, err
	}
	return frame.Append(dst, &f)
}

// readField stores one field of a GrpcMessageProto in f. The caller has checked that value is complete. Unknown fields
// are ignored, because later versions may add fields.
func readField(f *frame.Frame, number protowire.Number, wireType protowire.Type, value []byte) error {
	switch {
	case number == fieldID && wireType == protowire.VarintType:
		v, _ := protowire.ConsumeVarint(value)
		f.ID = int32(v)
	case number == fieldMessageType && wireType == protowire.VarintType:
		v, _ := protowire.ConsumeVarint(value)
		if v > uint64(frame.HeartbeatResponse) {
			return fmt.Errorf("%w: messageType %d, known are 0 to %d", errMessage, int32(v), frame.HeartbeatResponse)
		}
		f.MessageType = byte(v)
	case number == fieldHead && wireType == protowire.BytesType:
		entry, _ := protowire.ConsumeBytes(value)
		key, text, err := readEntry(entry)
		if err != nil {
			return err
		}
		if f.Head == nil {
			f.Head = make(map[string]string)
		}
		f.Head[key] = text
	case number == fieldBody && wireType == protowire.BytesType:
		f.Body, _ = protowire.ConsumeBytes(value)
	}
	return nil
}

// readEntry reads one pair of the head map.
func readEntry(b []byte) (key, value string, err error) {
	for len(b) > 0 {
		number, wireType, n := protowire.ConsumeTag(b)
		if n < 0 {
			return "", "", fmt.Errorf("%w: headMap: %w", errMessage, protowire.ParseError(n))
		}
		size := protowire.ConsumeFieldValue(number, wireType, b[n:])
		if size < 0 {
			return "", "", fmt.Errorf("%w: headMap: %w", errMessage, protowire.ParseError(size))
		}
		if wireType == protowire.BytesType && (number == fieldEntryKey || number == fieldEntryValue) {
			text, _ := protowire.ConsumeBytes(b[n:])
			if !utf8.Valid(text) {
				return "", "", fmt.Errorf("%w: headMap: a text that is no UTF-8", errMessage)
			}
			if number == fieldEntryKey {
				key = string(text)
			} else {
				value = string(text)
			}
		}
		b = b[n+size:]
	}
	return key, value, nil
}

// moveKeysToHeader moves the codec and the compressor from f's head map to its header fields.
func moveKeysToHeader(f *frame.Frame) error {
	if err := moveKeyToField(f.Head, keyCodec, &f.Codec); err != nil {
		return err
	}
	return moveKeyToField(f.Head, keyCompressor, &f.Compressor)
}

// moveKeyToField removes key from head, and stores its decimal value in field. If the value is missing or empty,
// field keeps its default.
func moveKeyToField(head map[string]string, key string, field *byte) error {
	text := head[key]
	delete(head, key)
	if text == "" {
		return nil
	}
	v, err := strconv.ParseUint(text, 10, 8)
	if err != nil {
		return fmt.Errorf("%w: headMap %s=%q is no number from 0 to 255", errMessage, key, text)
	}
	*field = byte(v)
	return nil
}

// appendMessage converts f to a GrpcMessageProto, and appends it to dst.
func appendMessage(dst []byte, f *frame.Frame) []byte {
	if f.ID != 0 {
		dst = protowire.AppendTag(dst, fieldID, protowire.VarintType)
		dst = protowire.AppendVarint(dst, uint64(f.ID)) // a negative id takes ten bytes, as Protobuf specifies
	}
	if f.MessageType != 0 {
		dst = protowire.AppendTag(dst, fieldMessageType, protowire.VarintType)
		dst = protowire.AppendVarint(dst, uint64(f.MessageType))
	}
	dst = appendEntry(dst, keyCodec, strconv.Itoa(int(f.Codec)))
	dst = appendEntry(dst, keyCompressor, strconv.Itoa(int(f.Compressor)))
	for _, key := range slices.Sorted(maps.Keys(f.Head)) {
		dst = appendEntry(dst, key, f.Head[key])
	}
	if len(f.Body) > 0 {
		dst = protowire.AppendTag(dst, fieldBody, protowire.BytesType)
		dst = protowire.AppendBytes(dst, f.Body)
	}
	return dst
}

// appendEntry appends one pair of the head map.
func appendEntry(dst []byte, key, value string) []byte {
	keySize := protowire.SizeTag(fieldEntryKey) + protowire.SizeBytes(len(key))
	valueSize := protowire.SizeTag(fieldEntryValue) + protowire.SizeBytes(len(value))
	dst = protowire.AppendTag(dst, fieldHead, protowire.BytesType)
	dst = protowire.AppendVarint(dst, uint64(keySize+valueSize))
	dst = protowire.AppendTag(dst, fieldEntryKey, protowire.BytesType)
	dst = protowire.AppendString(dst, key)
	dst = protowire.AppendTag(dst, fieldEntryValue, protowire.BytesType)
	return protowire.AppendString(dst, value)
}
