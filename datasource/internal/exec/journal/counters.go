package journal

import (
	"cmp"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// DebitMode says whether a statement is a debit of counters, and how it locks them. It is undone by its amount under
// either kind of lock.
type DebitMode uint8

const (
	NoDebit DebitMode = iota
	ExclusiveDebit
	SharedDebit
)

// counterUse is a set of ways in which a local transaction has used a row. A transaction that has changed a row may rely
// on its locking read of that row until it ends. So a row that has had both is not shared.
type counterUse uint8

const (
	debited counterUse = 1 << iota
	readLocked
)

// RowID is the same for a row in any image, also in that of a partition.
func RowID(t *schema.Table, row image.Row) string {
	id := cmp.Or(t.Root, t.FullName())
	key, _ := row.Key(t) // its lock reports a missing one
	for _, f := range key {
		id += strconv.Quote(image.KeyText(f.Value))
	}
	return id
}

// HasSharedLocks reports whether the transaction has debited rows in shared mode.
func (j *Journal) HasSharedLocks() bool { return len(j.shared) > 0 }

// NoteLockingRead records a locking read of rows with counters.
func (j *Journal) NoteLockingRead(t *schema.Table, rows image.Image) error {
	return j.useCounters(t, rows, readLocked)
}

// useCounters records a use of rows, and locks those exclusively that have had both.
func (j *Journal) useCounters(t *schema.Table, rows image.Image, use counterUse) error {
	if j.counterRows == nil {
		j.counterRows = map[string]counterUse{}
	}
	var both image.Image
	for _, row := range rows.Rows {
		id := RowID(t, row)
		j.counterRows[id] |= use
		if j.counterRows[id] == debited|readLocked {
			both.Rows = append(both.Rows, row)
		}
	}
	return j.Locks.Add(t, both)
}

func (j *Journal) lockDebit(t *schema.Table, rows image.Image, mode DebitMode) error {
	if mode != SharedDebit {
		return j.Locks.Add(t, rows)
	}
	if j.shared == nil {
		j.shared = map[string]*image.Locks{}
	}
	group := counter.Group(t)
	if j.shared[group] == nil {
		j.shared[group] = new(j.source.EmptyLocks)
	}
	return cmp.Or(j.shared[group].Add(t, rows), j.useCounters(t, rows, debited))
}
