package journal

import (
	"iter"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Overwrite is the replacement or deletion of one value.
type Overwrite struct {
	Table *schema.Table
	// Row is the row before the change.
	Row    image.Row
	Column string
}

// OverwritesAfter yields the values that the local transaction has overwritten with other values since a time. It omits
// primary keys, rows that the transaction had changed before, and writes that test a version column.
func (j *Journal) OverwritesAfter(since time.Time) iter.Seq[Overwrite] {
	return func(yield func(Overwrite) bool) {
		safe := map[uint64]bool{}
		for _, w := range j.writes {
			for r := range w.rows() {
				if r.before == nil || w.at.Before(since) || safe[r.fingerprint] {
					safe[r.fingerprint] = true
					continue
				}
				for _, column := range w.overwrittenColumns(r) {
					if !yield(Overwrite{w.table, r.before, column}) {
						return
					}
				}
			}
		}
	}
}

func (w write) overwrittenColumns(r rowChange) (names []string) {
	for _, c := range w.columnWrites(r, w.classifyColumns(r.before), false /* ownRow */) {
		if c.IsVersion {
			return nil
		}
		if c.Overwrites && c.Before != c.After && !w.table.IsKey(c.Name) {
			names = append(names, c.Name)
		}
	}
	return names
}
