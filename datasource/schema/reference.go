package schema

import (
	"strings"
)

// Cascades returns the foreign keys that change other rows when the given columns of a row of t are updated. If updated
// is nil, it returns the foreign keys that change other rows when the row is deleted.
func (t *Table) Cascades(updated []string) (keys []Reference) {
	for _, k := range t.References {
		var changesRows bool
		if updated == nil {
			changesRows = k.OnDelete != NoAction
		} else {
			changesRows = k.OnUpdate != NoAction && t.updateMayChange(updated, k.To)
		}
		if changesRows {
			keys = append(keys, k)
		}
	}
	return keys
}

// updateMayChange reports whether assigning the updated columns may change any of the referenced columns.
func (t *Table) updateMayChange(updated, referenced []string) bool {
	for _, to := range referenced {
		c, _ := t.Column(to)
		for _, name := range updated {
			if c.Generated || strings.EqualFold(name, to) { // a generated column may depend on any updated column
				return true
			}
		}
	}
	return false
}
