package exactjson

import (
	"encoding"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
)

// replacer walks a value and replaces the numbers that are stored in an any. It copies maps, slices and pointer targets
// instead of changing them, because they may be shared.
type replacer struct {
	// replaceNumber returns the replacement for a number, and reports whether it differs from the original.
	replaceNumber func(any) (any, bool)
	// holdsAnyCache caches the results of holdsAny.
	holdsAnyCache map[reflect.Type]bool
	// stopped is set when a value is nested too deeply, as a cyclic value is. The walk then ends, and leaves it to
	// encoding/json to report the error.
	stopped bool
}

func newReplacer(replaceNumber func(any) (any, bool)) *replacer {
	return &replacer{replaceNumber: replaceNumber, holdsAnyCache: map[reflect.Type]bool{}}
}

// replace replaces the numbers within v. v must be settable, or be a struct that is embedded in a settable struct.
// depth is the remaining nesting allowance.
func (r *replacer) replace(v reflect.Value, depth int) {
	if r.shouldStop(depth) || !r.holdsAny(v.Type()) {
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		r.replaceAny(v, depth)
	case reflect.Pointer:
		if !v.IsNil() && v.CanSet() {
			clone := reflect.New(v.Type().Elem())
			clone.Elem().Set(v.Elem())
			r.replace(clone.Elem(), depth-1)
			v.Set(clone)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			f := v.Type().Field(i)
			if f.IsExported() || (f.Anonymous && f.Type.Kind() == reflect.Struct) {
				r.replace(v.Field(i), depth-1)
			}
		}
	case reflect.Array:
		for i := range v.Len() {
			r.replace(v.Index(i), depth-1)
		}
	case reflect.Slice:
		if !v.IsNil() {
			clone := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
			reflect.Copy(clone, v)
			for i := range clone.Len() {
				r.replace(clone.Index(i), depth-1)
			}
			v.Set(clone)
		}
	case reflect.Map:
		if !v.IsNil() {
			clone := reflect.MakeMapWithSize(v.Type(), v.Len())
			for entry := v.MapRange(); entry.Next(); {
				item := reflect.New(v.Type().Elem()).Elem()
				item.Set(entry.Value())
				r.replace(item, depth-1)
				clone.SetMapIndex(entry.Key(), item)
			}
			v.Set(clone)
		}
	}
}

// shouldStop reports whether the walk must end, because it has reached the depth limit here or earlier.
func (r *replacer) shouldStop(depth int) bool {
	r.stopped = r.stopped || depth == 0
	return r.stopped
}

// replaceAny replaces the numbers within the interface value v.
func (r *replacer) replaceAny(v reflect.Value, depth int) {
	if v.IsNil() {
		return
	}
	if replaced, changed := r.replaceInValue(v.Interface(), depth); changed {
		v.Set(reflect.ValueOf(replaced))
	}
}

// replaceInValue returns v, the content of an any, with its numbers replaced. It reports whether the result is a new value.
func (r *replacer) replaceInValue(v any, depth int) (any, bool) {
	if r.shouldStop(depth) {
		return v, false
	}
	switch v := v.(type) {
	case nil, string, bool, int64, int:
		return v, false
	case json.Number, float64:
		return r.replaceNumber(v)
	case map[string]any:
		var clone map[string]any
		for key, item := range v {
			if replaced, changed := r.replaceInValue(item, depth-1); changed {
				if clone == nil {
					clone = maps.Clone(v)
				}
				clone[key] = replaced
			}
		}
		if clone != nil {
			return clone, true
		}
		return v, false
	case []any:
		var clone []any
		for i, item := range v {
			if replaced, changed := r.replaceInValue(item, depth-1); changed {
				if clone == nil {
					clone = slices.Clone(v)
				}
				clone[i] = replaced
			}
		}
		if clone != nil {
			return clone, true
		}
		return v, false
	}
	return r.replaceInTyped(v, depth)
}

// replaceInTyped is the part of replaceInValue for types other than the generic JSON types, such as structs.
func (r *replacer) replaceInTyped(v any, depth int) (any, bool) {
	t := reflect.TypeOf(v)
	if k := t.Kind(); (k == reflect.Float32 || k == reflect.Float64) && !hasCustomJSON(t) {
		return r.replaceNumber(v)
	}
	if !r.holdsAny(t) {
		return v, false
	}
	clone := reflect.New(t).Elem()
	clone.Set(reflect.ValueOf(v))
	r.replace(clone, depth)
	return clone.Interface(), true
}

var (
	marshaler       = reflect.TypeFor[json.Marshaler]()
	unmarshaler     = reflect.TypeFor[json.Unmarshaler]()
	textMarshaler   = reflect.TypeFor[encoding.TextMarshaler]()
	textUnmarshaler = reflect.TypeFor[encoding.TextUnmarshaler]()
)

// implementsAny reports whether t or a pointer to t implements one of the interfaces.
func implementsAny(t reflect.Type, interfaces ...reflect.Type) bool {
	for _, i := range interfaces {
		if t.Implements(i) || reflect.PointerTo(t).Implements(i) {
			return true
		}
	}
	return false
}

func hasCustomJSON(t reflect.Type) bool {
	return implementsAny(t, marshaler, unmarshaler, textMarshaler, textUnmarshaler)
}

// holdsAny reports whether values of type t may contain an any that encoding/json encodes and decodes itself, rather
// than through a custom method.
func (r *replacer) holdsAny(t reflect.Type) bool {
	holds, ok := r.holdsAnyCache[t]
	if !ok {
		holds = findAny(t, map[reflect.Type]bool{})
		r.holdsAnyCache[t] = holds
	}
	return holds
}

// findAny computes the result of holdsAny. seen holds the types that were already visited, so that the search ends for
// recursive types.
func findAny(t reflect.Type, seen map[reflect.Type]bool) bool {
	switch t.Kind() {
	case reflect.Interface:
		return t.NumMethod() == 0
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map, reflect.Struct:
	default:
		return false
	}
	if seen[t] || hasCustomJSON(t) {
		return false
	}
	seen[t] = true
	if t.Kind() != reflect.Struct {
		return findAny(t.Elem(), seen)
	}
	for i := range t.NumField() {
		if f := t.Field(i); (f.IsExported() || f.Anonymous) && findAny(f.Type, seen) {
			return true
		}
	}
	return false
}
