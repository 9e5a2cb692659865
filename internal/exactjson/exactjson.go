package exactjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"reflect"
)

// Marshal is like json.Marshal, but always writes a fraction for a floating-point number in an any. For example,
// float64(5) becomes 5.0, so that [Unmarshal] returns a float64 again.
func Marshal(v any) ([]byte, error) { return json.Marshal(WithFractions(v)) }

// WithFractions returns a value that a json.Encoder encodes in the same way as [Marshal] encodes v. It does not modify
// v.
func WithFractions(v any) any {
	newReplacer(withFraction).replaceAny(reflect.ValueOf(&v).Elem(), maxDepth)
	return v
}

// withFraction converts a floating-point number without a fraction, such as 5, to the json.Number "5.0". It reports
// whether it converted v.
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

// Unmarshal is like json.Unmarshal, but converts each number in an any with [Number].
//
// If the data does not match the target type, Unmarshal tries again and accepts these equivalent forms:
//   - 1e2 or 100.0 for an integer;
//   - a string that contains JSON, for a target that is not a string;
//   - a number or boolean for a string;
//   - Java's date formats for a time.Time.
//
// The second attempt decodes into a zero value, which replaces the previous content of into. If it fails too, Unmarshal
// returns the original error of encoding/json.
func Unmarshal(data []byte, into any) error {
	err := decode(data, into)
	if err == nil {
		return nil
	}
	if errors.As(err, new(*json.SyntaxError)) || errors.As(err, new(*json.InvalidUnmarshalError)) {
		return err
	}

	// Convert the data to the forms that the target expects, and try again. After any failure, return the first error.
	target := reflect.ValueOf(into).Elem()
	var tree any
	if decodeNumbers(data, &tree) != nil {
		return err
	}
	fitted, marshalErr := json.Marshal(fitter{}.fit(tree, target.Type()))
	if marshalErr != nil {
		return err
	}
	fresh := reflect.New(target.Type())
	if decode(fitted, fresh.Interface()) != nil {
		return err
	}
	target.Set(fresh.Elem())
	return nil
}

// decode is like json.Unmarshal, but converts each number in an any with Number.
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
	if err := decodeNumbers(data, into); err != nil {
		return err
	}
	r.replace(target.Elem(), maxDepth)
	return nil
}

// decodeNumbers is like json.Unmarshal, but decodes each number in an any as a json.Number.
func decodeNumbers(data []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	err := d.Decode(into)
	if err == nil && len(bytes.TrimLeft(data[d.InputOffset():], " \t\r\n")) == 0 {
		return nil
	}
	// For trailing data or truncated input, return the same error as json.Unmarshal.
	if syntaxErr := json.Unmarshal(data, new(json.RawMessage)); syntaxErr != nil {
		return syntaxErr
	}
	return err
}

// maxDepth limits the nesting of values. encoding/json decodes no deeper than this, and it detects a cyclic value at a
// smaller depth.
const maxDepth = 10000
