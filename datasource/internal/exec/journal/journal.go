// Package journal collects the changes of a local transaction: the entries of its undo record, and the keys of the
// global locks that it needs.
//
// Each statement adds its before and after images to the [Journal] through a [Recorder]. At COMMIT, the executor
// registers the branch with the journal's lock keys, and stores the entries as the undo record.
package journal

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// The coordinator's limits on the rows of one branch, and on the size of a request in bytes.
const (
	maxRows         = 1_000_000
	maxRequestBytes = 8 << 20
)

// ErrRowsMoved means that a statement changed rows that are missing from its before and after images.
var ErrRowsMoved = errors.New("the statement changed rows that are not in its images")

// RowsMoved returns an ErrRowsMoved with details.
func RowsMoved(table *schema.Table, format string, args ...any) error {
	return fmt.Errorf("%w: table %s: %s", ErrRowsMoved, table.Name, fmt.Sprintf(format, args...))
}

// Journal holds the undo entries and lock keys of one local transaction. It tracks the application's savepoints, so
// that a rollback to a savepoint drops the later entries.
type Journal struct {
	// Locks holds the keys of the exclusive locks.
	Locks image.Locks
	// Unimaged lists the tables of the rows in Locks that were changed without images, and so have no entry. This happens
	// only outside of global transactions, where COMMIT just checks the locks.
	Unimaged []*schema.Table
	// Overflow is the refusal of CheckSize, once the work of a callback has exceeded the limits of a branch.
	Overflow error

	writeLog
	source  *config.Source
	changes []rollback.Change
	// size is a lower bound on the undo record's size in bytes.
	size int
	// sharedLocks holds the shared locks of debits, which are changes of counter
	// columns such as SET n = n - 1. The key names the group of transactions that
	// may share the locks.
	sharedLocks map[string]*image.Locks
	// counterRows records which rows with counters the transaction has debited, or
	// read with a lock.
	counterRows map[string]counterUse
	// savepoints lists the application's savepoints, oldest first.
	savepoints []savepoint
}

// Position is a point in a journal: the number of entries, and their size, at some moment.
type Position struct{ changes, size int }

type savepoint struct {
	name string
	at   Position
}

// New returns an empty journal.
func New(source *config.Source) Journal { return Journal{source: source, Locks: source.EmptyLocks} }

// Changes returns the entries with their tables.
func (j *Journal) Changes() []rollback.Change { return j.changes }

// Tables returns the tables of the rows in Keys.
func (j *Journal) Tables() []*schema.Table {
	tables := slices.Clone(j.Unimaged)
	for _, c := range j.changes {
		if !slices.Contains(tables, c.Table) {
			tables = append(tables, c.Table)
		}
	}
	return tables
}

// Unchanged reports whether the journal has entries, and all of them are updates that left their rows unchanged.
func (j *Journal) Unchanged() bool {
	return len(j.changes) > 0 && !slices.ContainsFunc(j.changes, mayChangeData)
}

// mayChangeData reports whether c may have changed any data. It is false only for an UPDATE whose images are
// identical, in a table whose triggers change nothing else.
func mayChangeData(c rollback.Change) bool {
	return c.Kind != sqlparse.Update || c.Table.UpdatesMore() || !image.Identical(c.Table, c.Before, c.After)
}

// Entries returns the entries of the undo record.
func (j *Journal) Entries() []undo.Entry {
	entries := make([]undo.Entry, len(j.changes))
	for i, c := range j.changes {
		entries[i] = c.Entry
	}
	return entries
}

// Keys returns the exclusive and shared lock keys of all rows that the transaction has changed.
func (j *Journal) Keys() lockkey.Set {
	exclusive := lockkey.Exclusive(j.Locks.String())
	if !j.HasSharedLocks() {
		return exclusive
	}
	sets := []lockkey.Set{exclusive}
	for group, rows := range j.sharedLocks {
		sets = append(sets, lockkey.Shared(group, rows.String()))
	}
	return lockkey.Union(sets...)
}

// WithoutOwn returns locks without the rows that the transaction itself has changed or debited.
func (j *Journal) WithoutOwn(locks image.Locks) image.Locks {
	for _, debited := range j.sharedLocks {
		locks = locks.Without(debited)
	}
	return locks.Without(&j.Locks)
}

// CheckSize returns a refusal if adding rows would exceed the limits of a branch or an undo record, so that the
// statement fails instead of COMMIT. It uses lower bounds, so rows that only just exceed a limit may pass.
func (j *Journal) CheckSize(table *schema.Table, rows image.Image) error {
	rowCount, keyBytes := j.Locks.Size()
	rowCount = max(rowCount, len(rows.Rows))
	keyBytes = max(keyBytes, image.KeysSize(table, rows))

	var reason string
	switch {
	case rowCount > maxRows:
		reason = fmt.Sprintf("at most %d are possible", maxRows)
	case keyBytes > maxRequestBytes:
		reason = fmt.Sprintf("whose keys need more than the %d MiB of a request to the coordinator", maxRequestBytes>>20)
	case j.size+undo.LeastSize(rows) > undo.MaxSize:
		reason = fmt.Sprintf("which need more than the %d MiB of an undo record", undo.MaxSize>>20)
	default:
		return nil
	}
	return sqlparse.Refuse(fmt.Sprintf("table %s: a local transaction that changes %d rows, %s", table.Name, rowCount, reason),
		"change fewer rows in one local transaction, such as a range of keys in each")
}

// Position returns the current end of the journal, for Rewind.
func (j *Journal) Position() Position { return Position{len(j.changes), j.size} }

// Rewind drops the entries after a position. It keeps their lock keys, just as the database may keep its row locks.
// Extra locks cannot harm any data.
func (j *Journal) Rewind(to Position) {
	j.changes = j.changes[:to.changes]
	j.size = to.size
	j.truncate(to.changes)
}

// Savepoints returns the number of the application's savepoints that are currently set.
func (j *Journal) Savepoints() int { return len(j.savepoints) }

// Follow updates the journal after the application has set, released or rolled back to a savepoint. caseSensitive is
// true if the database distinguishes savepoint names by case.
func (j *Journal) Follow(s sqlparse.Savepoint, caseSensitive bool) {
	if s.Verb == sqlparse.SetSavepoint {
		j.savepoints = append(j.savepoints, savepoint{s.Name, j.Position()})
		return
	}

	// Search backwards, because a name refers to the latest savepoint that has it.
	for i, candidate := range slices.Backward(j.savepoints) {
		matches := candidate.name == s.Name || (!caseSensitive && strings.EqualFold(candidate.name, s.Name))
		if !matches {
			continue
		}
		if s.Verb == sqlparse.RollbackToSavepoint {
			j.Rewind(candidate.at)
			j.savepoints = j.savepoints[:i+1] // the savepoint itself stays
		} else {
			j.savepoints = j.savepoints[:i]
		}
		return
	}
}
