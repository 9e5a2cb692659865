package exactjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"
)

// comparer compares a value with the result of encoding and decoding it. It is like reflect.DeepEqual, except that:
//   - a nil slice or map equals an empty one, and the zero time has no zone;
//   - a type that encodes and decodes itself, such as time.Time or a decimal, is also equal if its JSON is;
//   - fields that are not data are ignored (see dataFields).
//
// Its errors name the field, and never show a value, which may be confidential.
type comparer struct {
	// exporting selects the weaker comparison of Export.
	exporting bool
	// traits caches the results of traitsOf.
	traits map[reflect.Type]traits
}

func newComparer(exporting bool) comparer { return comparer{exporting, map[reflect.Type]traits{}} }

var (
	errUnexported = errors.New(`it is not exported; export it, or tag it json:"-" if it is not needed later`)
	errChanged    = errors.New("it would come back changed; check its JSON name and methods")
	errNotUTF8    = errors.New("it is not valid UTF-8; use a []byte")
)

// compare returns an error unless got equals want. Both have the same type.
func (c comparer) compare(want, got reflect.Value) error {
	switch t := want.Type(); {
	case t.Kind() == reflect.Interface:
		return c.compareAny(want.Elem(), got.Elem())
	case t.Kind() == reflect.Pointer && want.IsNil():
		return changedUnless(got.IsNil())
	case t.Kind() == reflect.Pointer:
		if got.IsNil() {
			return changedUnless(c.exporting)
		}
		return c.compare(want.Elem(), got.Elem())
	case !c.encodesItself(want):
	case c.exporting:
		return nil
	case c.traitsOf(t).decodes:
		// The JSON of a set has a random order, and omitempty and omitzero drop values whose JSON differs.
		return changedUnless(sameJSON(want, got) || isEmpty(want) && isEmpty(got) || reflect.DeepEqual(want.Interface(), got.Interface()))
	}

	switch want.Kind() {
	case reflect.Struct:
		return c.compareFields(want, got)
	case reflect.Map:
		return c.compareEntries(want, got)
	case reflect.Slice, reflect.Array:
		return c.compareElements(want, got)
	case reflect.String:
		if !utf8.ValidString(want.String()) {
			return errNotUTF8
		}
		if want.Type() == reflect.TypeFor[json.Number]() && want.IsZero() { // It is encoded as 0.
			return nil
		}
	}
	return changedUnless(want.IsZero() && got.IsZero() || want.Comparable() && want.Equal(got))
}

func changedUnless(equal bool) error {
	if equal {
		return nil
	}
	return errChanged
}

// compareAny compares the contents of two interface values. A nil interface has an invalid content.
func (c comparer) compareAny(want, got reflect.Value) error {
	switch {
	case isNull(want):
		return changedUnless(isNull(got))
	case got.IsValid() && got.Type() == want.Type():
		return c.compare(want, got)
	case c.exporting:
		return checkExported(want)
	case !got.IsValid():
		return errChanged
	}
	// This includes an int. Code that reads it as an int would miss an int64. If it were restored as an int, code that
	// expects an int64 would miss it, and so would differ between replicas of different releases.
	return fmt.Errorf("the %v in an any would come back as %[2]v; convert it to %[2]v, or replace the any by a concrete type", want.Type(), got.Type())
}

func isNull(v reflect.Value) bool {
	k := v.Kind()
	return k == reflect.Invalid || (k == reflect.Pointer || k == reflect.Slice || k == reflect.Map) && v.IsNil()
}

// isEmpty reports whether v is a slice or map without elements, or the zero time in any zone.
func isEmpty(v reflect.Value) bool {
	if t, ok := reflect.TypeAssert[time.Time](v); ok {
		return t.IsZero()
	}
	return (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}

func (c comparer) compareFields(want, got reflect.Value) error {
	for _, f := range c.traitsOf(want.Type()).fields {
		wantField, gotField := want.FieldByIndex(f.Index), got.FieldByIndex(f.Index)
		if !isHidden(f) {
			if err := c.compare(wantField, gotField); err != nil {
				return inField(f.Name, err)
			}
			continue
		}
		// Only an UnmarshalJSON method can restore the field, by deriving it from other fields.
		restored := !c.exporting && !gotField.IsZero()
		if !wantField.IsZero() && !restored {
			return inField(f.Name, errUnexported)
		}
	}
	return nil
}

func (c comparer) compareElements(want, got reflect.Value) error {
	if want.Len() != got.Len() {
		return errChanged
	}
	if want.Type() == reflect.TypeFor[[]byte]() {
		return changedUnless(bytes.Equal(want.Bytes(), got.Bytes()))
	}
	for i := range want.Len() {
		if err := c.compare(want.Index(i), got.Index(i)); err != nil {
			return inField(fmt.Sprintf("[%d]", i), err)
		}
	}
	return nil
}

func (c comparer) compareEntries(want, got reflect.Value) error {
	if want.Len() != got.Len() {
		return errChanged
	}
	decoded := make(map[string]reflect.Value, got.Len())
	for key, item := range got.Seq2() {
		decoded[keyText(key)] = item
	}
	for key, item := range want.Seq2() {
		err := errChanged
		if decodedItem, ok := decoded[keyText(key)]; ok {
			err = c.compare(item, decodedItem)
		}
		if err != nil {
			return inField(fmt.Sprintf("[%.40q]", keyText(key)), err)
		}
	}
	return nil
}

// keyText returns a map's key as the name of a JSON member.
func keyText(key reflect.Value) string {
	if key.Kind() == reflect.String {
		return key.String()
	}
	return strings.Trim(string(jsonOf(key)), `"`)
}

// encodesItself reports whether a method of v's type encodes all of v. That is not so for a struct that has only inherited
// the method, as struct{time.Time; Amount int} does.
func (c comparer) encodesItself(v reflect.Value) bool {
	if !v.CanInterface() || !c.traitsOf(v.Type()).encodes {
		return false
	}
	if v.Kind() != reflect.Struct || v.NumField() == 1 {
		return true
	}
	for f, field := range v.Fields() {
		if f.Anonymous && field.CanInterface() && c.traitsOf(f.Type).encodes && sameJSON(v, field) {
			return false
		}
	}
	return true
}

func sameJSON(a, b reflect.Value) bool {
	text := jsonOf(a)
	return text != nil && bytes.Equal(text, jsonOf(b))
}

// jsonOf returns the JSON of v, or nil if v has none.
func jsonOf(v reflect.Value) []byte {
	text, _ := Marshal(addressable(v).Addr().Interface())
	return text
}

// addressable returns a copy of v that has an address.
func addressable(v reflect.Value) reflect.Value {
	clone := reflect.New(v.Type()).Elem()
	clone.Set(v)
	return clone
}

// traits holds the facts about a type that are too slow to derive for each value.
type traits struct {
	// encodes and decodes are true if the type, or a pointer to it, has such a method for JSON or text.
	encodes, decodes bool
	// fields is the result of dataFields for a struct.
	fields []reflect.StructField
}

func (c comparer) traitsOf(t reflect.Type) traits {
	if known, ok := c.traits[t]; ok {
		return known
	}
	found := traits{encodes: implementsAny(t, marshaler, textMarshaler), decodes: implementsAny(t, unmarshaler, textUnmarshaler)}
	if t.Kind() == reflect.Struct {
		found.fields = dataFields(t)
	}
	c.traits[t] = found
	return found
}

// dataFields returns the fields of struct t, without those that are tagged json:"-", are empty or padding, are locks, or
// hold the internal state of generated code.
func dataFields(t reflect.Type) (fields []reflect.StructField) {
	generated := isGenerated(t)
	for f := range t.Fields() {
		if f.Tag.Get("json") != "-" && f.Name != "_" && f.Type.Size() > 0 && !isLock(f) && (f.IsExported() || !generated) {
			fields = append(fields, f)
		}
	}
	return fields
}

// isGenerated reports whether struct t is a protobuf message, a model of ent, or the edges of such a model. Their
// generators export all of the application's data, and keep only their own state in unexported fields.
func isGenerated(t reflect.Type) bool {
	for f := range t.Fields() {
		switch {
		case f.Name == "state" && f.Type.Name() == "MessageState",
			f.Name == "selectValues" && f.Type.Name() == "SelectValues",
			f.Name == "loadedTypes" && f.Type.Kind() == reflect.Array && strings.HasSuffix(t.Name(), "Edges"):
			return true
		}
	}
	return false
}

func isLock(f reflect.StructField) bool {
	t := withoutPointer(f.Type)
	return t.PkgPath() == "sync" && t.Name() != "Map"
}

func withoutPointer(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// isHidden reports whether encoding/json ignores f. It does encode the exported fields of an unexported embedded struct.
func isHidden(f reflect.StructField) bool {
	return !f.IsExported() && !(f.Anonymous && withoutPointer(f.Type).Kind() == reflect.Struct)
}

// fieldError is an error about the part of a value at a path such as Lines[2].Item.
type fieldError struct {
	path   string
	reason error
}

func (e *fieldError) Error() string { return "the field " + e.path + ": " + e.reason.Error() }

// inField puts name in front of the path of err.
func inField(name string, err error) error {
	inner, ok := err.(*fieldError)
	switch {
	case !ok:
		return &fieldError{name, err}
	case strings.HasPrefix(inner.path, "["):
		return &fieldError{name + inner.path, inner.reason}
	}
	return &fieldError{name + "." + inner.path, inner.reason}
}
