package nacos

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// payload is the only message type of Nacos's gRPC protocol. It carries requests, responses and notifications:
//
//	message Payload  { Metadata metadata = 2; google.protobuf.Any body = 3; }
//	message Metadata { string type = 3; map<string, string> headers = 7; string clientIp = 8; }
type payload struct {
	kind     string // the name of the body's Java class
	clientIP string // the client's IP address
	headers  map[string]string
	body     []byte // JSON, sent as the value of an Any that has no type URL
}

// These are the field numbers of the protobuf messages Payload, Metadata and Any, and of the entries of a protobuf map.
const (
	payloadMetadataField = 2
	payloadBodyField     = 3

	metadataTypeField     = 3
	metadataHeadersField  = 7
	metadataClientIPField = 8

	anyValueField = 2

	mapKeyField   = 1
	mapValueField = 2
)

// codec is a gRPC codec that encodes and decodes payloads by hand. The message is not registered with the protobuf
// library, because its name has no package, and another Nacos client in the process may have registered the same name.
type codec struct{}

func (codec) Name() string { return "proto" }

func (codec) Marshal(v any) ([]byte, error) {
	p, ok := v.(*payload)
	if !ok {
		return nil, fmt.Errorf("%T is no payload", v)
	}
	metadata := appendField(nil, metadataTypeField, p.kind)
	for _, key := range slices.Sorted(maps.Keys(p.headers)) {
		entry := appendField(nil, mapKeyField, key)
		entry = appendField(entry, mapValueField, p.headers[key])
		metadata = appendField(metadata, metadataHeadersField, entry)
	}
	metadata = appendField(metadata, metadataClientIPField, p.clientIP)
	body := appendField(nil, anyValueField, p.body)

	message := appendField(nil, payloadMetadataField, metadata)
	return appendField(message, payloadBodyField, body), nil
}

// appendField appends a length-delimited field to a protobuf message.
func appendField[T string | []byte](message []byte, number protowire.Number, value T) []byte {
	return protowire.AppendBytes(protowire.AppendTag(message, number, protowire.BytesType), []byte(value))
}

func (codec) Unmarshal(data []byte, v any) error {
	p, ok := v.(*payload)
	if !ok {
		return fmt.Errorf("%T is no payload", v)
	}
	*p = payload{headers: map[string]string{}}
	return forEachField(data, func(number protowire.Number, value []byte) error {
		switch number {
		case payloadMetadataField:
			return forEachField(value, p.decodeMetadataField)
		case payloadBodyField:
			return forEachField(value, func(number protowire.Number, value []byte) error {
				if number == anyValueField {
					p.body = slices.Clone(value)
				}
				return nil
			})
		}
		return nil
	})
}

// decodeMetadataField decodes one field of the Metadata message into p.
func (p *payload) decodeMetadataField(number protowire.Number, value []byte) error {
	switch number {
	case metadataTypeField:
		p.kind = string(value)
	case metadataHeadersField:
		var headerKey, headerValue string
		err := forEachField(value, func(number protowire.Number, value []byte) error {
			switch number {
			case mapKeyField:
				headerKey = string(value)
			case mapValueField:
				headerValue = string(value)
			}
			return nil
		})
		p.headers[headerKey] = headerValue
		return err
	case metadataClientIPField:
		p.clientIP = string(value)
	}
	return nil
}

// forEachField calls visit for each length-delimited field (a string, bytes or a nested message) of a protobuf message. It
// skips the other fields.
func forEachField(message []byte, visit func(number protowire.Number, value []byte) error) error {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return errors.Join(errors.New("damaged message of Nacos"), protowire.ParseError(n))
		}
		message = message[n:]
		var value []byte
		if kind == protowire.BytesType {
			value, n = protowire.ConsumeBytes(message)
		} else {
			n = protowire.ConsumeFieldValue(number, kind, message)
		}
		if n < 0 {
			return errors.Join(errors.New("damaged message of Nacos"), protowire.ParseError(n))
		}
		message = message[n:]
		if kind == protowire.BytesType {
			if err := visit(number, value); err != nil {
				return err
			}
		}
	}
	return nil
}
