package wiretext

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// The defaults for a frame's version and codec. Nearly all of Seata's frames use version 1 and the codec seata.
const (
	defaultVersion = 1
	defaultCodec   = 1
)

// parsedFrame holds the parsed form of the JSON object that is passed to Encode.
type parsedFrame struct {
	header  rpc.Header
	message protocol.Message
	raw     []byte // nil if the object has no member "raw"
}

// jsonMembers holds the unparsed members of a JSON object, by name.
type jsonMembers map[string]json.RawMessage

// parseObject parses the JSON description of a frame. Omitted members get their defaults, and unknown members are an
// error.
func parseObject(text []byte) (*parsedFrame, error) {
	var given jsonMembers
	if err := parseJSON(text, &given); err != nil {
		return nil, fmt.Errorf("no JSON object: %w", err)
	}
	if given == nil {
		return nil, errors.New("no JSON object: null")
	}
	// `qiao frame` prints an object with this member in place of a frame that it
	// cannot decode.
	if reason, ok := given["error"]; ok {
		return nil, fmt.Errorf("this is no frame but an error: %s", reason)
	}

	o := &parsedFrame{header: rpc.Header{Version: defaultVersion, Codec: defaultCodec}}
	kind, err := parseType(given)
	if err != nil {
		return nil, err
	}
	o.message, err = newMessage(kind)
	if err != nil {
		return nil, err
	}
	o.header.MessageType = defaultMessageType(kind)

	if err := readHeaderNumbers(&o.header, given); err != nil {
		return nil, err
	}
	if text, ok := given["head_map"]; ok {
		if err := parseJSON(text, &o.header.Head); err != nil {
			return nil, fmt.Errorf("head_map: want an object of texts: %w", err)
		}
	}
	if text, ok := given["body"]; ok {
		if err := readBody(o.message, text); err != nil {
			return nil, fmt.Errorf("body of %v: %w", kind, err)
		}
	}
	if text, ok := given["raw"]; ok {
		var digits string
		if err := parseJSON(text, &digits); err != nil {
			return nil, fmt.Errorf("raw: %w", err)
		}
		o.raw, err = hex.DecodeString(digits)
		if err != nil {
			return nil, fmt.Errorf("raw: %w", err)
		}
	}

	// The members from "time" on describe where a frame was captured. They are accepted, but ignored.
	return o, given.rejectUnknown("version", "message_type", "codec", "compressor", "request_id", "head_map", "type", "body", "raw",
		"time", "connection", "direction", "from", "to", "line")
}

// readHeaderNumbers sets each numeric field of h for which the JSON object has a member.
func readHeaderNumbers(h *rpc.Header, given jsonMembers) error {
	numbers := []struct {
		member string
		field  any // a pointer to a field of h
	}{
		{"version", &h.Version},
		{"message_type", &h.MessageType},
		{"codec", &h.Codec},
		{"compressor", &h.Compressor},
		{"request_id", &h.ID},
	}
	for _, number := range numbers {
		text, ok := given[number.member]
		if !ok {
			continue
		}
		if err := readNumber(reflect.ValueOf(number.field).Elem(), text); err != nil {
			return fmt.Errorf("%s: %w", number.member, err)
		}
	}
	return nil
}

// rejectUnknown returns an error if the object has a member that is not listed in names.
func (given jsonMembers) rejectUnknown(names ...string) error {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if !slices.Contains(names, name) {
			return fmt.Errorf("there is no member %q here; there are %s", name, strings.Join(names, ", "))
		}
	}
	return nil
}

func parseType(given jsonMembers) (protocol.TypeCode, error) {
	text, ok := given["type"]
	if !ok {
		return 0, errors.New(`the member "type" is missing: it names the message, such as "GlobalBegin"`)
	}
	name := string(text)
	if strings.HasPrefix(name, `"`) {
		if err := parseJSON(text, &name); err != nil {
			return 0, fmt.Errorf("type: %w", err)
		}
	}
	return typeByName(name)
}

// defaultMessageType returns the frame's message type, such as request or response, with which Seata sends a message of
// the given kind.
func defaultMessageType(kind protocol.TypeCode) byte {
	switch kind {
	case protocol.TypeHeartbeat:
		return frame.HeartbeatRequest
	case protocol.TypeMerged, protocol.TypeUndoLogDelete:
		return frame.OneWay
	case protocol.TypeBatchResult:
		return frame.Response
	}
	if kind%2 == 0 { // among the other types, responses have even codes and requests have odd codes
		return frame.Response
	}
	return frame.Request
}

// readBody sets the fields of m from a JSON object. Omitted fields stay zero.
func readBody(m protocol.Message, text json.RawMessage) error {
	var given jsonMembers
	if err := parseJSON(text, &given); err != nil {
		return fmt.Errorf("want an object of its fields: %w", err)
	}
	var names []string
	for name, v := range fields(m) {
		names = append(names, name)
		if text, ok := given[name]; ok {
			if err := readValue(v, text); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return given.rejectUnknown(names...)
}

func readValue(v reflect.Value, text json.RawMessage) error {
	switch {
	case isMessageList(v):
		list, err := readList(text)
		v.Set(reflect.ValueOf(list))
		return err
	case v.CanInt(), v.CanUint():
		return readNumber(v, text)
	}
	return parseJSON(text, v.Addr().Interface())
}

// readNumber sets v from a JSON number, a quoted number, or the name of an enumeration value. Quoted numbers are
// accepted because some tools cannot represent 64-bit integers. Null leaves v unchanged.
func readNumber(v reflect.Value, text json.RawMessage) error {
	literal := string(text)
	if strings.HasPrefix(literal, `"`) {
		if err := parseJSON(text, &literal); err != nil {
			return err
		}
	} else if literal == "null" {
		return nil
	}
	n, err := strconv.ParseInt(literal, 10, 64)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return setByName(v, literal) // the text is not a number, so it must be a name
	}
	if err != nil || !setNumber(v, n) {
		return fmt.Errorf("%s does not fit into %d bits", literal, v.Type().Bits())
	}
	return nil
}

func readList(text json.RawMessage) ([]protocol.Message, error) {
	var given []jsonMembers
	if err := parseJSON(text, &given); err != nil {
		return nil, fmt.Errorf("want a list of objects: %w", err)
	}
	list := make([]protocol.Message, len(given))
	for i, item := range given {
		m, err := readListItem(item)
		if err != nil {
			return nil, fmt.Errorf("message %d: %w", i+1, err)
		}
		list[i] = m
	}
	return list, nil
}

// readListItem parses one message inside a merged message. Its JSON object has the members "type" and "body".
func readListItem(item jsonMembers) (protocol.Message, error) {
	kind, err := parseType(item)
	if err != nil {
		return nil, err
	}
	m, err := newMessage(kind)
	if err != nil {
		return nil, err
	}
	if text, ok := item["body"]; ok {
		if err := readBody(m, text); err != nil {
			return nil, err
		}
	}
	if err := item.rejectUnknown("type", "body"); err != nil {
		return nil, err
	}
	return m, nil
}

// parseJSON decodes text, which must be exactly one JSON value.
func parseJSON(text []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	if err := decoder.Decode(into); err != nil {
		return err
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return errors.New("something follows the value")
	}
	return nil
}
