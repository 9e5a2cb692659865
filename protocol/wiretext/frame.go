package wiretext

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// Frame is the JSON representation of a frame. The header fields are numbers, as on the wire. The body's fields have
// Seata's names, and enumeration values appear as names.
type Frame struct {
	Version     byte              `json:"version"`
	MessageType byte              `json:"message_type"`
	Codec       byte              `json:"codec"`
	Compressor  byte              `json:"compressor"`
	RequestID   int64             `json:"request_id"`
	HeadMap     map[string]string `json:"head_map"`
	Type        string            `json:"type"`
	Body        Body              `json:"body"`
	// Raw holds the original frame in hex. It is set only if encoding the other members would produce different bytes,
	// for example because of different compression or a different order in the head map. Encode uses Raw as long as it
	// still matches the other members, and ignores it once they have been edited.
	Raw string `json:"raw,omitempty"`
}

// Body wraps a message so that it is marshalled as a JSON object, with its fields in wire order. Each message inside a
// merged message becomes an object with the members "type" and "body".
type Body struct{ Message protocol.Message }

// Translator converts between encoded frames and their JSON representation. The zero value is ready to use. A
// Translator is not safe for concurrent use.
type Translator struct {
	inspector      rpc.Inspector
	reencodeBuffer []byte // the buffer in which Decode encodes a frame again
}

// Read decodes b, which must hold exactly one frame. It does not set Raw, so the result is suitable for display but may
// not reproduce b. An error is an *rpc.FrameError.
func (t *Translator) Read(b []byte) (*Frame, error) {
	h, m, err := t.inspector.Decode(b)
	if err != nil {
		return nil, err
	}
	return frameOf(h, m), nil
}

// Decode decodes b, which must hold exactly one frame. It sets Raw if that is needed for Encode to reproduce b. An
// error is an *rpc.FrameError.
func (t *Translator) Decode(b []byte) (*Frame, error) {
	f, err := t.Read(b)
	if err != nil {
		return nil, err
	}
	if !t.reproduces(f, b) {
		f.Raw = hex.EncodeToString(b)
	}
	return f, nil
}

// reproduces reports whether converting f to JSON and encoding that JSON gives exactly the original bytes.
func (t *Translator) reproduces(f *Frame, original []byte) bool {
	text, err := json.Marshal(f)
	if err != nil {
		return false
	}
	t.reencodeBuffer, err = t.Encode(t.reencodeBuffer[:0], text)
	if err != nil {
		return false
	}
	return bytes.Equal(t.reencodeBuffer, original)
}

// frameOf builds a Frame from a decoded header and message. It leaves Raw empty.
func frameOf(h rpc.Header, m protocol.Message) *Frame {
	f := &Frame{
		Version: h.Version, MessageType: h.MessageType, Codec: h.Codec, Compressor: h.Compressor,
		RequestID: h.ID, HeadMap: make(map[string]string, len(h.Head)), Type: m.TypeCode().String(), Body: Body{m},
	}
	for _, key := range sortedKeys(h.Head) { // sorted for a stable result, because toValidUTF8 may make keys equal
		f.HeadMap[toValidUTF8(key)] = toValidUTF8(h.Head[key])
	}
	return f
}

func sortedKeys(head map[string]string) []string { return slices.Sorted(maps.Keys(head)) }

// toValidUTF8 replaces invalid UTF-8 in s, which JSON cannot represent.
func toValidUTF8(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

// Encode is the inverse of Decode: it appends the frame that a JSON object describes to dst. Omitted members are zero,
// with three exceptions: "version" and "codec" default to 1, and "message_type" is derived from "type". On an error,
// dst is unchanged.
func (t *Translator) Encode(dst []byte, object []byte) ([]byte, error) {
	o, err := parseObject(object)
	if err != nil {
		return dst, err
	}
	if o.raw != nil && t.rawMatchesMembers(o) {
		return append(dst, o.raw...), nil
	}
	return t.inspector.Append(dst, &o.header, o.message)
}

// rawMatchesMembers reports whether decoding o.raw gives the same header and message as the other members of o.
func (t *Translator) rawMatchesMembers(o *parsedFrame) bool {
	h, m, err := t.inspector.Decode(o.raw)
	if err != nil {
		return false
	}
	raw, err := json.Marshal(frameOf(h, m))
	if err != nil {
		return false
	}
	members, err := json.Marshal(frameOf(o.header, o.message))
	return err == nil && bytes.Equal(raw, members)
}
