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
				valueOf(item, field) // The item is a nested message, which is converted in place.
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

// valueOf applies the conversion of withNumbers to one value of a field.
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

// withTexts encodes an alternative request, in which each value that originally arrived as text is a string again. That
// is needed if the value is meant for a field of the type string. withTexts returns nil if no value of the input
// arrived as text.
func withTexts(ctx context.Context, input []any) []byte {
	// Join marks the values that arrived as text, and Split then returns a view of the input that has their texts.
	marked := fromtext.Join(input, fromtext.FromContext(ctx).Input)
	_, view := fromtext.Split(marked)
	if view == nil {
		return nil
	}
	text, _ := json.Marshal(view.([]any)[0]) // This cannot fail, because Invoke has encoded the same tree.
	return text
}
