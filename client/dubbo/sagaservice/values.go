package sagaservice

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"time"

	gxbig "github.com/dubbogo/gost/math/big"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

// maxDepth limits the nesting of a value. It also ends the conversion of a cyclic value.
const maxDepth = 200

// toJSONValue converts a value that was decoded from Hessian or JSON to JSON-like data: maps with string keys, slices and
// scalars. A Java object keeps its class name under the key "class", so that it can be passed as an argument again. A
// date becomes an RFC 3339 string, as in JSON.
func toJSONValue(v any, depth int) (any, error) {
	if depth > maxDepth {
		return nil, fmt.Errorf("a value nested more than %d deep", maxDepth)
	}
	switch v := v.(type) {
	case nil, bool, string, int64, float64, []byte:
		return v, nil
	case json.Number:
		return exactjson.Number(v), nil
	case *gxbig.Decimal:
		return exactjson.Number(json.Number(v.String())), nil
	case *gxbig.Integer:
		return exactjson.Number(json.Number(v.String())), nil
	case time.Time:
		return v.Format(time.RFC3339Nano), nil
	}
	return reflectToJSONValue(reflect.ValueOf(v), depth)
}

// reflectToJSONValue implements toJSONValue for the types that need reflection.
func reflectToJSONValue(r reflect.Value, depth int) (any, error) {
	switch r.Kind() {
	case reflect.Pointer, reflect.Interface:
		if r.IsNil() {
			return nil, nil
		}
		return toJSONValue(r.Elem().Interface(), depth+1)
	case reflect.Bool:
		return r.Bool(), nil
	case reflect.String:
		return r.String(), nil
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return r.Int(), nil
	case reflect.Float32, reflect.Float64:
		return r.Float(), nil
	case reflect.Map:
		return mapToJSONValue(r, depth)
	case reflect.Slice, reflect.Array:
		list := make([]any, r.Len())
		for n := range list {
			var err error
			list[n], err = toJSONValue(r.Index(n).Interface(), depth+1)
			if err != nil {
				return nil, err
			}
		}
		return list, nil
	}

	// Convert any other value by a round trip through JSON. An example is a struct that is registered as a Java class.
	text, err := json.Marshal(r.Interface())
	if err != nil {
		return nil, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var decoded any
	if err := d.Decode(&decoded); err != nil {
		return nil, err
	}
	return toJSONValue(decoded, depth+1)
}

// mapToJSONValue implements toJSONValue for a map. Keys of any type become strings.
func mapToJSONValue(r reflect.Value, depth int) (any, error) {
	m := make(map[string]any, r.Len())
	for entry := r.MapRange(); entry.Next(); {
		v, err := toJSONValue(entry.Value().Interface(), depth+1)
		if err != nil {
			return nil, err
		}
		m[fmt.Sprint(entry.Key().Interface())] = v
	}
	return m, nil
}
