package exactjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"reflect"
)

// Marshal is json.Marshal, except that a floating-point number in an any keeps its
// fraction, as in 5.0, so that Unmarshal gives the same type back.
func Marshal(v any) ([]byte, error) { return json.Marshal(WithFractions(v)) }

// WithFractions returns what a json.Encoder must get to write v as Marshal does.
func WithFractions(v any) any {
	newReplacer(withFraction).replaceAny(reflect.ValueOf(&v).Elem(), maxDepth)
	return v
}

// withFraction writes a whole floating-point number so that it is read as one.
func withFraction(v any) (any, bool) {
	r := reflect.ValueOf(v)
	if !r.CanFloat() || r.Float() != math.Trunc(r.Float()) || math.IsInf(r.Float(), 0) {
		return v, false
	}
	text, err := json.Marshal(v)
	if err != nil || bytes.ContainsAny(text, ".e") {
		return v, false
	}
	return json.Number(text) + ".0", true
}

// Unmarshal is json.Unmarshal, except that each number in an any becomes what Number
// makes of it. If the data does not have the form of the type, Unmarshal takes what
// means the same in another form, with into as if it had been empty: 1e2 and 100.0 for
// an integer, a text with JSON in it for what is no text, a number or boolean for a
// text, Java's ways to write a date for a time. The error is that of encoding/json.
func Unmarshal(data []byte, into any) error { return unmarshal(data, into, decode) }

// UnmarshalFloats is Unmarshal, except that each number in an any is a float64, as with encoding/json.
func UnmarshalFloats(data []byte, into any) error { return unmarshal(data, into, json.Unmarshal) }

func unmarshal(data []byte, into any, decode func([]byte, any) error) error {
	err := decode(data, into)
	if err == nil || errors.As(err, new(*json.SyntaxError)) || errors.As(err, new(*json.InvalidUnmarshalError)) {
		return err
	}
	target := reflect.ValueOf(into).Elem()
	var tree any
	if decodeNumbers(data, &tree) != nil {
		return err
	}
	fitted, failure := json.Marshal(fitter{}.fit(tree, target.Type()))
	fresh := reflect.New(target.Type())
	if failure != nil || decode(fitted, fresh.Interface()) != nil {
		return err
	}
	target.Set(fresh.Elem())
	return nil
}

func decode(data []byte, into any) error {
	r := newReplacer(func(v any) (any, bool) {
		n, ok := v.(json.Number)
		if ok {
			return Number(n), true
		}
		return v, false
	})
	target := reflect.ValueOf(into)
	if target.Kind() != reflect.Pointer || target.IsNil() || !r.holdsAny(target.Type()) {
		return json.Unmarshal(data, into)
	}
	err := decodeNumbers(data, into)
	if err == nil {
		r.replace(target.Elem(), maxDepth)
	}
	return err
}

// decodeNumbers is json.Unmarshal with a json.Number for each number in an any.
func decodeNumbers(data []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	err := d.Decode(into)
	if err == nil && len(bytes.TrimLeft(data[d.InputOffset():], " \t\r\n")) == 0 {
		return nil
	}
	// Text after the value, or an early end: json.Unmarshal has the words for it.
	if wrong := json.Unmarshal(data, new(json.RawMessage)); wrong != nil {
		return wrong
	}
	return err
}

// maxDepth bounds values in values; encoding/json reads no deeper ones, and stops
// earlier at one that contains itself.
const maxDepth = 10000
