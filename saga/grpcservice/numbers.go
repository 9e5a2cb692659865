package grpcservice

import (
	"context"
	"encoding/json"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// withNumbers converts the 64-bit integers in v, a decoded message of type m, from strings to numbers. It modifies v in
// place. Protobuf's JSON form writes these integers as strings for the sake of JavaScript.
func withNumbers(v any, m protoreflect.MessageDescriptor) any {
	switch m.FullName() {
	case "google.protobuf.Int64Value", "google.protobuf.UInt64Value":
		return stringToNumber(v)
	}
	object, ok := v.(map[string]any)
	if !ok {
		return v
	}
	for i := range m.Fields().Len() {
		field := m.Fields().Get(i)
		item, found := object[field.JSONName()]
		if !found {
			continue
		}
		switch item := item.(type) {
		case []any:
			for n := range item {
				item[n] = fieldWithNumbers(item[n], field)
			}
		case map[string]any:
			if !field.IsMap() {
				fieldWithNumbers(item, field) // The item is a nested message, which is converted in place.
				continue
			}
			for key := range item {
				item[key] = fieldWithNumbers(item[key], field.MapValue())
			}
		default:
			object[field.JSONName()] = fieldWithNumbers(item, field)
		}
	}
	return v
}

// fieldWithNumbers applies the conversion of withNumbers to one value of a field.
func fieldWithNumbers(v any, field protoreflect.FieldDescriptor) any {
	switch field.Kind() {
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return stringToNumber(v)
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return withNumbers(v, field.Message())
	}
	return v
}

func stringToNumber(v any) any {
	if text, ok := v.(string); ok {
		return json.Number(text)
	}
	return v
}

// requestWithTexts encodes an alternative request, in which each value that
// originally arrived as text is a string again. For example, an earlier service may
// have returned the text "42", which the saga holds as the number 42. The string is
// needed if the value is meant for a field of the type string. requestWithTexts
// returns nil if no value of the input arrived as text.
func requestWithTexts(ctx context.Context, input []any) []byte {
	// Join marks the values that arrived as text, and Split then returns a view of the input that has their texts.
	marked := fromtext.Join(input, fromtext.FromContext(ctx).Input)
	_, view := fromtext.Split(marked)
	if view == nil {
		return nil
	}
	text, _ := json.Marshal(view.([]any)[0]) // This cannot fail, because Invoke has encoded the same tree.
	return text
}
