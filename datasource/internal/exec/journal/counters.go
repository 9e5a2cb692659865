package journal

import (
	"cmp"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// DebitMode indicates whether a statement is a debit, and which kind of global lock
// it takes. A counter is a column that the user has declared as only subtracted
// from, or only added to. A debit moves a counter in that direction, as in SET stock
// = stock - 1. Several global transactions may debit one row under a shared lock.
// Under either kind of lock, a debit is undone by reversing the amount instead of
// restoring the before image.
type DebitMode uint8

const (
	NoDebit DebitMode = iota
	ExclusiveDebit
	SharedDebit
)

// counterUse is a bit set of the ways in which a local transaction has used a row with counters. A transaction that has
// changed a row may rely on its locking read of that row until it ends. So a row that was both debited and read with a
// lock gets an exclusive lock.
type counterUse uint8

const (
	debited counterUse = 1 << iota
	readLocked
)

// RowID returns a string that identifies a row by its table and primary key. It is the same in every image of the row,
// including an image taken from a partition.
func RowID(t *schema.Table, row image.Row) string {
	id := cmp.Or(t.Root, t.FullName()) // a partition uses the name of its root table
	key, _ := row.Key(t)               // a missing key is reported when the row's lock is added
	for _, f := range key {
		id += strconv.Quote(image.KeyText(f.Value))
	}
	return id
}

// HasSharedLocks reports whether the transaction has debited rows in shared mode.
func (j *Journal) HasSharedLocks() bool { return len(j.sharedLocks) > 0 }

// NoteLockingRead records a locking read of rows with counters.
func (j *Journal) NoteLockingRead(t *schema.Table, rows image.Image) error {
	return j.noteCounterUse(t, rows, readLocked)
}

// noteCounterUse records one use of the rows. It adds an exclusive lock for each row that has been both debited and read
// with a lock.
func (j *Journal) noteCounterUse(t *schema.Table, rows image.Image, use counterUse) error {
	if j.counterRows == nil {
		j.counterRows = map[string]counterUse{}
	}
	var debitedAndRead image.Image
	for _, row := range rows.Rows {
		id := RowID(t, row)
		j.counterRows[id] |= use
		if j.counterRows[id] == debited|readLocked {
			debitedAndRead.Rows = append(debitedAndRead.Rows, row)
		}
	}
	return j.Locks.Add(t, debitedAndRead)
}

// lockDebit adds the locks of debited rows, shared or exclusive according to mode.
func (j *Journal) lockDebit(t *schema.Table, rows image.Image, mode DebitMode) error {
	if mode != SharedDebit {
		return j.Locks.Add(t, rows)
	}

	if j.sharedLocks == nil {
		j.sharedLocks = map[string]*image.Locks{}
	}
	// Only transactions that move each counter in the same direction may share a
	// row. They form a lock group.
	group := counter.Group(t)
	if j.sharedLocks[group] == nil {
		j.sharedLocks[group] = new(j.source.EmptyLocks) // a pointer to a copy of the empty set
	}

	sharedErr := j.sharedLocks[group].Add(t, rows)
	exclusiveErr := j.noteCounterUse(t, rows, debited)
	return cmp.Or(sharedErr, exclusiveErr)
}
