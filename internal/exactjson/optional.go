package exactjson

import (
	"reflect"
	"slices"
	"strings"
)

// A field is optional if its tag has omitempty or omitzero. Suppose that a build stores {"gift":true}, and the next build's
// type has only an optional field note. The JSON does not tell whether gift was renamed to note, or was removed while note
// was empty. So the names of the writer's optional fields are stored beside a value. If note is among them, it is not new.

// OptionalFields returns the optional fields within t as a comma-separated list, to be stored beside a value and passed to
// [Decode]. It leaves out the names that would exceed maxBytes. A missing name only makes Decode refuse more.
func OptionalFields(t reflect.Type, maxBytes int) string {
	if t == nil {
		return ""
	}
	var names []string
	visitStructs(t, func(t reflect.Type, parent string) {
		first := len(names)
		for name, field := range (fitter{}).fields(t) {
			if isOptional(field) {
				names = append(names, Member{Parent: parent, Name: name}.String())
			}
		}
		slices.Sort(names[first:]) // The fields of outer structs stay in front, where they are the last to be cut.
	})
	list := strings.Join(names, ",")
	if len(list) <= maxBytes {
		return list
	}
	end := strings.LastIndexByte(list[:max(0, maxBytes+1)], ',')
	return list[:max(0, end)]
}

func isOptional(f reflect.StructField) bool {
	options := strings.Split(f.Tag.Get("json"), ",")[1:]
	return slices.Contains(options, "omitempty") || slices.Contains(options, "omitzero")
}

// WithoutOptional removes the unset fields that the writer had too, and omitted because they were empty. optional is the
// writer's result of [OptionalFields].
func (d Difference) WithoutOptional(optional string) Difference {
	names := strings.Split(optional, ",")
	d.Unset = slices.DeleteFunc(d.Unset, func(m Member) bool {
		// A member that is also unread has data, which a field that JSON cannot set has missed.
		return slices.Contains(names, strings.ToLower(m.String())) && !slices.Contains(d.Unread, m)
	})
	return d
}
