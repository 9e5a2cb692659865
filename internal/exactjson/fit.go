package exactjson

import (
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// fitter converts generic JSON values to the form that a Go type expects, for the second attempt of Unmarshal. The map
// caches the fields of each struct type by their lower-case JSON names.
type fitter map[reflect.Type]map[string]reflect.StructField

// fit converts the generic JSON value v to the form that encoding/json accepts for type t. Parts that cannot be
// converted are left unchanged.
func (f fitter) fit(v any, t reflect.Type) any {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case v == nil || t.Kind() == reflect.Interface:
		return v
	case t == reflect.TypeFor[time.Time]():
		return fitTime(v)
	case implementsAny(t, unmarshaler, textUnmarshaler):
		return f.fitUnmarshaler(v, t)
	}
	switch v := v.(type) {
	case string:
		return f.fitText(v, t)
	case json.Number:
		switch {
		case t.Kind() == reflect.String:
			return v.String()
		case reflect.Zero(t).CanInt(), reflect.Zero(t).CanUint():
			return plainInteger(v)
		}
	case bool:
		if t.Kind() == reflect.String {
			return strconv.FormatBool(v)
		}
	case []any:
		if t.Kind() == reflect.Slice || t.Kind() == reflect.Array {
			for i := range v {
				v[i] = f.fit(v[i], t.Elem())
			}
		}
	case map[string]any:
		f.fitObject(v, t)
	}
	return v
}

// fitText decodes the JSON that the string v contains, unless t expects a string. Java's ActionContextUtil writes all
// non-simple values as such strings.
func (f fitter) fitText(v string, t reflect.Type) any {
	isBytes := t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
	if t.Kind() == reflect.String || isBytes {
		return v
	}
	if inner, ok := decodeEmbeddedJSON(v); ok {
		return f.fit(inner, t)
	}
	return v
}

// decodeEmbeddedJSON decodes the JSON that text contains. It rejects JSON that is again a string, so that the recursion of fit
// ends.
func decodeEmbeddedJSON(text string) (v any, ok bool) {
	if decodeNumbers([]byte(text), &v) != nil || v == nil {
		return nil, false
	}
	_, isString := v.(string)
	return v, !isString
}

func (f fitter) fitObject(v map[string]any, t reflect.Type) {
	switch t.Kind() {
	case reflect.Map:
		for key, item := range v {
			v[key] = f.fit(item, t.Elem())
		}
	case reflect.Struct:
		fields := f.fields(t)
		for key, item := range v {
			field, ok := fields[strings.ToLower(key)]
			if !ok {
				continue
			}
			v[key] = f.fit(item, field.Type)
			_, options, _ := strings.Cut(field.Tag.Get("json"), ",")
			if options == "string" { // encoding/json expects such a number in quotes
				if n, ok := v[key].(json.Number); ok {
					v[key] = n.String()
				}
			}
		}
	}
}

// fields returns the exported fields of struct type t, keyed by their lower-case JSON names.
func (f fitter) fields(t reflect.Type) map[string]reflect.StructField {
	if known := f[t]; known != nil {
		return known
	}
	fields := map[string]reflect.StructField{}
	for _, field := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" {
			name = field.Name
		}
		flattened := field.Anonymous && name == field.Name // JSON has the embedded struct's fields instead
		if field.IsExported() && !flattened {
			fields[strings.ToLower(name)] = field
		}
	}
	f[t] = fields
	return fields
}

// fitUnmarshaler handles a type with its own unmarshaling method. It leaves v unchanged, unless v is a string that the
// type rejects and that contains valid JSON. In that case it returns that JSON.
func (f fitter) fitUnmarshaler(v any, t reflect.Type) any {
	text, ok := v.(string)
	if !ok {
		return v
	}
	quoted, err := json.Marshal(text)
	if err != nil {
		return v
	}
	accepted := json.Unmarshal(quoted, reflect.New(t).Interface()) == nil
	if accepted || !json.Valid([]byte(text)) {
		return v
	}
	return json.RawMessage(text)
}

// fitTime converts Java's date formats to a time.Time: milliseconds since 1970, and times without a zone, which are
// taken to be in the local zone.
func fitTime(v any) any {
	text, ok := v.(string)
	if n, isNumber := v.(json.Number); isNumber {
		text = n.String()
		ok = true
	}
	if !ok {
		return v
	}
	text = strings.Trim(text, `"`)
	if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
		return time.UnixMilli(ms)
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateTime, time.DateOnly} {
		if at, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return at
		}
	}
	return v
}
