package wiretext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/qiao-tx/qiao/protocol"
)

// MarshalJSON implements json.Marshaler.
func (b Body) MarshalJSON() ([]byte, error) {
	var out bytes.Buffer
	err := writeBody(&out, b.Message)
	return out.Bytes(), err
}

func writeBody(out *bytes.Buffer, m protocol.Message) error {
	out.WriteByte('{')
	first := true
	for name, v := range fields(m) {
		if !first {
			out.WriteByte(',')
		}
		first = false
		fmt.Fprintf(out, "%q:", name)
		if err := writeValue(out, v); err != nil {
			return err
		}
	}
	return out.WriteByte('}')
}

func writeValue(out *bytes.Buffer, v reflect.Value) error {
	if isMessageList(v) {
		return writeList(out, v.Interface().([]protocol.Message))
	}
	value := v.Interface()
	switch {
	case nameOfValue(v) != "":
		value = nameOfValue(v)
	case v.Kind() == reflect.String:
		value = toValidUTF8(v.String())
	case v.Kind() == reflect.Slice && v.IsNil():
		value = []int32{} // write missing request ids as [] instead of null
	}
	return writeJSON(out, value)
}

// writeJSON appends value as JSON. It does not escape < and >, because the output is never embedded in HTML.
func writeJSON(out *bytes.Buffer, value any) error {
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return err
	}
	out.Truncate(out.Len() - 1) // remove the newline that Encode adds
	return nil
}

func writeList(out *bytes.Buffer, list []protocol.Message) error {
	out.WriteByte('[')
	for i, m := range list {
		if i > 0 {
			out.WriteByte(',')
		}
		fmt.Fprintf(out, `{"type":%q,"body":`, m.TypeCode())
		if err := writeBody(out, m); err != nil {
			return err
		}
		out.WriteByte('}')
	}
	return out.WriteByte(']')
}
