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

// This file detects data that is lost when stored JSON is decoded into a Go type
// that has changed since. For example, a saga
// has logged {"total":5}, and the struct's field is now called Amount. Decoding
// succeeds silently, but "total" is an unread member, and Amount is an unset field.
// A member is one key of a JSON object, with its value.

// Difference describes how a decoded value differs from the JSON that it was decoded from.
type Difference struct {
	// Unread lists the members of the JSON that the decoding dropped, except those with zero values.
	Unread []Member
	// Unset lists the fields for which the JSON has no member.
	Unset []Member
	// Altered lists the values that lost digits or elements, and the numbers that were converted to times.
	Altered []Member
}

// Member identifies a position in a JSON value. All elements of a list or map count as one position.
type Member struct {
	// Parent is the name of the enclosing member; empty at the top.
	Parent, Name string
	// kind is the Go type of the member's value when decoded into an any. It is nil if the value is null or omitted.
	kind reflect.Type
	// lossy is true if the enclosing struct may write members that it cannot read back; see isLossy.
	lossy bool
}

func (m Member) String() string { return strings.TrimPrefix(m.Parent+"."+m.Name, ".") }

// WithoutWriteOnly removes the members that the type is known to write but never read. Since no other member can then be
// write-only, [Difference.Loss] makes no exception for them.
func (d Difference) WithoutWriteOnly(isWriteOnly func(Member) bool) Difference {
	d.Unread = slices.DeleteFunc(d.Unread, isWriteOnly)
	d.Unset = slices.DeleteFunc(d.Unset, isWriteOnly)
	for i := range d.Unread {
		d.Unread[i].lossy = false
	}
	return d
}

// LooksRenamed reports whether a field seems to have been renamed: an unread member has an unset sibling of the same
// JSON type.
func (d Difference) LooksRenamed() bool {
	if d.MayBeWriteOnly() {
		return false
	}
	for _, unread := range d.Unread {
		for _, unset := range d.Unset {
			if unread.Parent == unset.Parent && unread.kind == unset.kind {
				return true
			}
		}
	}
	return false
}

// MayBeWriteOnly reports whether the difference could arise even though the type is
// unchanged. That requires two things. Each unread member belongs to a struct whose
// MarshalJSON method may write members that are never read back. And each unset
// field either belongs to such a struct, or may have been omitted as empty.
func (d Difference) MayBeWriteOnly() bool {
	for _, m := range d.Unread {
		if !m.lossy {
			return false
		}
	}
	for _, m := range d.Unset {
		if !m.lossy && m.kind != nil {
			return false
		}
	}
	return true
}

// isLossy reports whether t is a struct whose MarshalJSON method may write data that decoding does not restore, because
// it has a field that is unexported or tagged "-".
func isLossy(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t == reflect.TypeFor[time.Time]() || !implementsAny(t, marshaler) {
		return false
	}
	hidden := func(f reflect.StructField) bool { return !f.IsExported() || f.Tag.Get("json") == "-" }
	return slices.ContainsFunc(reflect.VisibleFields(t), hidden)
}

// HasLossy reports whether values of t may contain members that are written, but not read back.
func HasLossy(t reflect.Type) (has bool) {
	visitStructs(t, func(t reflect.Type, _ string) { has = has || isLossy(t) })
	return has
}

// Diff compares data with the value that was decoded from it. decoded must be the pointer that was passed to
// [Unmarshal]. Diff encodes the value again and compares the two JSON trees.
func Diff(data []byte, decoded any) Difference {
	d := differ{data: data, target: reflect.TypeOf(decoded).Elem(), fitter: fitter{}, seen: map[finding]bool{}}
	text, err := Marshal(decoded)
	if err != nil {
		return Difference{}
	}
	if bytes.Equal(text, data) {
		return Difference{}
	}
	var reencoded any
	if decodeNumbers(data, &d.root) != nil || decodeNumbers(text, &reencoded) != nil {
		return Difference{}
	}
	d.walk(d.root, reencoded, d.target, Member{}, false /* custom */)
	return d.Difference
}

// differ holds the state of one call of Diff. root is data as a generic JSON tree, and target is the decoded type.
type differ struct {
	Difference
	fitter // caches the fields of struct types
	data   []byte
	root   any
	target reflect.Type
	seen   map[finding]bool
}

// finding is a member in one of the lists of a Difference. Each finding is reported only once.
type finding struct {
	list   *[]Member
	member Member
}

// markSeen marks m as seen for list, and reports whether it had not been seen before.
func (d *differ) markSeen(list *[]Member, m Member) bool {
	seen := d.seen[finding{list, m}]
	d.seen[finding{list, m}] = true
	return !seen
}

func (d *differ) add(list *[]Member, m Member) {
	if d.markSeen(list, m) {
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

// walk compares original, a value of the original JSON, with reencoded, the same value after being decoded as type t
// and encoded again. custom is true inside a type with its own JSON methods, where t is only a hint.
func (d *differ) walk(original, reencoded any, t reflect.Type, member Member, custom bool) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	inCustomType := custom || hasCustomJSON(t)
	switch original := original.(type) {
	case map[string]any:
		object, ok := reencoded.(map[string]any)
		if !ok {
			return
		}
		if t.Kind() != reflect.Map {
			d.walkObject(original, object, t, member.Name, inCustomType)
			return
		}
		for key, item := range original {
			d.walk(item, object[key], t.Elem(), member, inCustomType)
		}
	case []any:
		list, _ := reencoded.([]any)
		for i, item := range original {
			if i < len(list) {
				d.walk(item, list[i], elementOf(t), member, inCustomType)
			} else if !inCustomType && t.Kind() == reflect.Array && !isZero(item) { // the array was too short for this element
				d.add(&d.Altered, member)
			}
		}
	case json.Number:
		n, ok := reencoded.(json.Number)
		rounded := ok && !inCustomType && t.Kind() != reflect.Interface && Compare(original, n) != 0
		convertedToTime := !custom && t == reflect.TypeFor[time.Time]()
		if rounded || convertedToTime {
			d.add(&d.Altered, member)
		}
	}
}

// walkObject is the part of walk that compares two JSON objects member by member.
func (d *differ) walkObject(original, reencoded map[string]any, t reflect.Type, parent string, custom bool) {
	var fields map[string]reflect.StructField
	if t.Kind() == reflect.Struct {
		fields = d.fields(t)
	}
	originalKeys := foldedKeys(original)
	reencodedKeys := foldedKeys(reencoded)
	lossy := isLossy(t)

	// Compare the members that are in both objects, and report the members that the decoding dropped.
	for _, key := range slices.Sorted(maps.Keys(original)) {
		m := Member{Parent: parent, Name: key, kind: reflect.TypeOf(original[key]), lossy: lossy}
		folded := strings.ToLower(key)
		if name, ok := reencodedKeys[folded]; ok {
			if _, exact := reencoded[key]; exact {
				name = key
			}
			memberType := anyType
			if field, ok := fields[folded]; ok {
				memberType = field.Type
			}
			d.walk(original[key], reencoded[name], memberType, m, custom)
			continue
		}
		if isZero(original[key]) || !d.markSeen(&d.Unread, m) {
			continue
		}
		if custom && !d.decodesSameWithout(original, key) { // an UnmarshalJSON method has read the member
			continue
		}
		d.Unread = append(d.Unread, m)
		// A Go field with this name exists, but JSON cannot set it. Report it as
		// unset too, so that the pair looks like a renamed field.
		if hidesField(t, key) {
			d.add(&d.Unset, m)
		}
	}

	// Report the fields for which the original has no member. Inside a type with its
	// own JSON methods, report only the fields that have remained zero.
	for _, key := range slices.Sorted(maps.Keys(reencoded)) {
		_, inOriginal := originalKeys[strings.ToLower(key)]
		if !inOriginal && (!custom || isZero(reencoded[key])) {
			d.add(&d.Unset, Member{Parent: parent, Name: key, kind: reflect.TypeOf(reencoded[key])})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) { // fields that omitempty left out
		if name != "-" && originalKeys[name] == "" && reencodedKeys[name] == "" {
			d.add(&d.Unset, Member{Parent: parent, Name: name})
		}
	}
}

// hidesField reports whether struct t has a Go field that matches name, ignoring case and underscores. It is called for
// members that the decoding dropped, so such a field must be unexported, or be renamed or excluded by its tag.
func hidesField(t reflect.Type, name string) bool {
	return t.Kind() == reflect.Struct && slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool {
		return strings.EqualFold(f.Name, strings.ReplaceAll(name, "_", ""))
	})
}

// decodesSameWithout reports whether the data decodes to the same value when key is removed from object. This test is needed
// because an UnmarshalJSON method may read a member that its type does not write, such as a field's former name.
func (d *differ) decodesSameWithout(object map[string]any, key string) bool {
	value := object[key]
	delete(object, key)
	rest, err := json.Marshal(d.root)
	object[key] = value
	if err != nil {
		return false
	}
	with := reflect.New(d.target).Interface()
	without := reflect.New(d.target).Interface()
	if Unmarshal(d.data, with) != nil || Unmarshal(rest, without) != nil {
		return false
	}
	return reflect.DeepEqual(with, without)
}

// foldedKeys maps the lower-case form of each key of object to the original key. It is needed because encoding/json
// matches names case-insensitively.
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

// Fields returns the names of all JSON members that the structs within t can decode. The names have the format of
// [Member.String], and are in lower case and sorted.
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
	f := fitter{}
	seen := map[place]bool{}
	queue := []place{{t, ""}}
	for len(queue) > 0 {
		p := queue[0]
		queue = queue[1:]
		if seen[p] {
			continue
		}
		seen[p] = true
		if p.t.Kind() != reflect.Struct {
			queue = append(queue, place{elementOf(p.t), p.name})
			continue
		}
		visit(p.t, p.name)
		for name, field := range f.fields(p.t) {
			if name != "-" {
				queue = append(queue, place{field.Type, name})
			}
		}
	}
}
