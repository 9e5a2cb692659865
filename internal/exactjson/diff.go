package exactjson

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Difference describes how a decoded value departs from its JSON.
type Difference struct {
	// Unread are the members of the JSON, other than zero values, that the decoding dropped.
	Unread []Member
	// Unset are the fields for which the JSON has no member.
	Unset []Member
	// Altered are values that lost digits or elements, and numbers that became times.
	Altered []Member
}

// Member is a place in a JSON value. All elements of a list or map count as one place.
type Member struct {
	// Parent is the name of the enclosing member; empty at the top.
	Parent, Name string
	// kind is the Go type of its generic JSON value; nil if it is null or omitted.
	kind reflect.Type
	// lossy means that its object may write members that it cannot read back.
	lossy bool
}

func (m Member) String() string { return strings.TrimPrefix(m.Parent+"."+m.Name, ".") }

// LooksRenamed reports whether an unread member has an unset sibling of the same JSON type.
func (d Difference) LooksRenamed() bool {
	return !d.MayBeWriteOnly() && slices.ContainsFunc(d.Unread, func(a Member) bool {
		return slices.ContainsFunc(d.Unset, func(b Member) bool { return a.Parent == b.Parent && a.kind == b.kind })
	})
}

// MayBeWriteOnly reports whether the type itself may have written the data: a MarshalJSON method may have added each
// unread member, and each unset field may have been omitted as empty.
func (d Difference) MayBeWriteOnly() bool {
	return !slices.ContainsFunc(d.Unread, func(m Member) bool { return !m.lossy }) &&
		!slices.ContainsFunc(d.Unset, func(m Member) bool { return !m.lossy && m.kind != nil })
}

// isLossy reports whether t is a struct whose MarshalJSON may write what decoding does not restore.
func isLossy(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t == reflect.TypeFor[time.Time]() || !implementsAny(t, marshaler) {
		return false
	}
	return !implementsAny(t, unmarshaler) || slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool {
		return !f.IsExported() || f.Tag.Get("json") == "-"
	})
}

// HasLossy reports whether values of t may contain members that are written, but not read back.
func HasLossy(t reflect.Type) (has bool) {
	visitStructs(t, func(t reflect.Type, _ string) { has = has || isLossy(t) })
	return has
}

// Diff compares data with decoded, a pointer that Unmarshal has filled from it.
func Diff(data []byte, decoded any) Difference {
	d := differ{data: data, target: reflect.TypeOf(decoded).Elem(), fitter: fitter{}, seen: map[finding]bool{}}
	text, err := Marshal(decoded)
	var again any
	if err == nil && !bytes.Equal(text, data) && decodeNumbers(data, &d.root) == nil && decodeNumbers(text, &again) == nil {
		d.walk(d.root, again, d.target, Member{}, false)
	}
	return d.Difference
}

type differ struct {
	Difference
	fitter
	data   []byte
	root   any
	target reflect.Type
	seen   map[finding]bool
}

type finding struct {
	list   *[]Member
	member Member
}

// first reports whether a member is considered for a list for the first time.
func (d *differ) first(list *[]Member, m Member) bool {
	seen := d.seen[finding{list, m}]
	d.seen[finding{list, m}] = true
	return !seen
}

func (d *differ) add(list *[]Member, m Member) {
	if d.first(list, m) {
		*list = append(*list, m)
	}
}

var anyType = reflect.TypeFor[any]()

func elementOf(t reflect.Type) reflect.Type {
	if k := t.Kind(); k == reflect.Slice || k == reflect.Array || k == reflect.Map || k == reflect.Pointer {
		return t.Elem()
	}
	return anyType
}

// walk compares a given value with what its decoding as t encodes to again. Within a custom type, one with its own
// JSON methods, t is only a hint.
func (d *differ) walk(given, again any, t reflect.Type, at Member, custom bool) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	inside := custom || hasCustomJSON(t)
	switch given := given.(type) {
	case map[string]any:
		if again, ok := again.(map[string]any); ok && t.Kind() == reflect.Map {
			for key, item := range given {
				d.walk(item, again[key], t.Elem(), at, inside)
			}
		} else if ok {
			d.object(given, again, t, at.Name, inside)
		}
	case []any:
		again, _ := again.([]any)
		for i, item := range given {
			if i < len(again) {
				d.walk(item, again[i], elementOf(t), at, inside)
			} else if !inside && t.Kind() == reflect.Array && !isZero(item) {
				d.add(&d.Altered, at)
			}
		}
	case json.Number:
		n, ok := again.(json.Number)
		rounded := ok && !inside && t.Kind() != reflect.Interface && Compare(given, n) != 0
		if rounded || !custom && t == reflect.TypeFor[time.Time]() {
			d.add(&d.Altered, at)
		}
	}
}

func (d *differ) object(given, again map[string]any, t reflect.Type, parent string, custom bool) {
	var fields map[string]reflect.StructField
	if t.Kind() == reflect.Struct {
		fields = d.fields(t)
	}
	had, has, lossy := foldedKeys(given), foldedKeys(again), isLossy(t)
	for _, key := range slices.Sorted(maps.Keys(given)) {
		m, folded := Member{parent, key, reflect.TypeOf(given[key]), lossy}, strings.ToLower(key)
		if name, ok := has[folded]; ok {
			if _, exact := again[key]; exact {
				name = key
			}
			of := anyType
			if field, ok := fields[folded]; ok {
				of = field.Type
			}
			d.walk(given[key], again[name], of, m, custom)
		} else if !isZero(given[key]) && d.first(&d.Unread, m) && (!custom || d.ignores(given, key)) {
			d.Unread = append(d.Unread, m)
			if hidesField(t, key) {
				d.add(&d.Unset, m)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(again)) {
		if _, ok := had[strings.ToLower(key)]; !ok && (!custom || isZero(again[key])) {
			d.add(&d.Unset, Member{Parent: parent, Name: key, kind: reflect.TypeOf(again[key])})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) { // those with omitempty
		if name != "-" && had[name] == "" && has[name] == "" {
			d.add(&d.Unset, Member{Parent: parent, Name: name})
		}
	}
}

// hidesField reports whether t has a field called name, given that JSON does not fill it: it is unexported, or tagged.
func hidesField(t reflect.Type, name string) bool {
	return t.Kind() == reflect.Struct && slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool {
		return strings.EqualFold(f.Name, strings.ReplaceAll(name, "_", ""))
	})
}

// ignores reports whether the data decodes to the same value without a member. An UnmarshalJSON method may read a
// member that its type does not write, such as a field's former name.
func (d *differ) ignores(object map[string]any, key string) bool {
	value := object[key]
	delete(object, key)
	rest, err := json.Marshal(d.root)
	object[key] = value
	with, without := reflect.New(d.target).Interface(), reflect.New(d.target).Interface()
	return err == nil && Unmarshal(d.data, with) == nil && Unmarshal(rest, without) == nil && reflect.DeepEqual(with, without)
}

// foldedKeys maps the keys of an object in lower case to the keys, as encoding/json matches names in any case.
func foldedKeys(object map[string]any) map[string]string {
	keys := make(map[string]string, len(object))
	for key := range object {
		keys[strings.ToLower(key)] = key
	}
	return keys
}

// isZero reports whether a generic JSON value is the encoding of a zero value.
func isZero(v any) bool {
	switch v := v.(type) {
	case json.Number:
		return Compare(v, "0") == 0
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	}
	return v == nil || v == false || v == "" || v == "0001-01-01T00:00:00Z"
}

// Fields lists the members that the structs in a type read, as Member.String has them, in lower case and sorted.
func Fields(t reflect.Type) []string {
	var all []string
	visitStructs(t, func(t reflect.Type, parent string) {
		for name := range (fitter{}).fields(t) {
			if name != "-" {
				all = append(all, Member{Parent: parent, Name: name}.String())
			}
		}
	})
	slices.Sort(all)
	return slices.Compact(all)
}

// visitStructs calls visit for each struct in t, with the name of the member that holds it.
func visitStructs(t reflect.Type, visit func(t reflect.Type, member string)) {
	type place struct {
		t    reflect.Type
		name string
	}
	f, seen := fitter{}, map[place]bool{}
	for todo := []place{{t, ""}}; len(todo) > 0; todo = todo[1:] {
		switch p := todo[0]; {
		case seen[p]:
		case p.t.Kind() == reflect.Struct:
			visit(p.t, p.name)
			for name, field := range f.fields(p.t) {
				if name != "-" {
					todo = append(todo, place{field.Type, name})
				}
			}
		default:
			todo = append(todo, place{elementOf(p.t), p.name})
		}
		seen[todo[0]] = true
	}
}
