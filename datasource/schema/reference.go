package schema

import (
	"slices"
	"strings"
)

// Cascades returns the foreign keys that change other rows when the given columns of a row of t are updated. If updated
// is nil, it returns the foreign keys that change other rows when the row is deleted.
func (t *Table) Cascades(updated []string) (keys []Reference) {
	for _, k := range t.References {
		acts := k.OnDelete != NoAction
		if updated != nil {
			acts = k.OnUpdate != NoAction && slices.ContainsFunc(k.To, func(to string) bool {
				c, _ := t.Column(to) // a generated column may depend on any updated column
				return slices.ContainsFunc(updated, func(name string) bool { return c.Generated || strings.EqualFold(name, to) })
			})
		}
		if acts {
			keys = append(keys, k)
		}
	}
	return keys
}
