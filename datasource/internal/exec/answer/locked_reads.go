package answer

import (
	"cmp"
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file records the reads of a query that Step.LockReads has run under CommittedReads, for the check of later writes.

// SupersedeReads records a SELECT … FOR UPDATE that has locked its rows globally. The application will base its write on
// this result, so earlier plain reads of the same columns must not make that write fail as stale.
func (a *Checker) SupersedeReads(ctx context.Context, s *strategy.Step, selections ...*strategy.Selection) error {
	r := queryRun{request: newCheckRead(s)}
	r.request.Locked = true
	for _, sel := range selections {
		tables, _ := sel.ColumnsBy(s.Statement.Reads.Returns)
		if !sel.Inline { // Only an inline SELECT has read its rows along with the application's result.
			continue
		}
		for i := range sel.Rows {
			tables[i].Rows = sel.Rows[i].Rows
			r.addTable(tables[i], nil)
		}
	}
	return a.record(ctx, s, &r)
}

// CollectValues prepares the record of the values that a query has returned, because its locks do not stop every writer. The
// returned function records them, so that the caller can first check the query's answer. The error may be a read.Outcome.
func (a *Checker) CollectValues(ctx context.Context, s *strategy.Step) (record func() error, _ error) {
	if len(s.Values) == 0 {
		return func() error { return nil }, nil
	}
	r := queryRun{request: newCheckRead(s)}
	r.request.Proven = true
	for _, t := range s.Values {
		if t.Selection.Keys.Joined != nil {
			r.addTable(t, nil)
			continue
		}
		missing, err := a.lockMissing(ctx, s, t)
		if err != nil {
			return nil, err
		}
		r.addTable(t, append(missing, uniqueValueLookups(t)...))
	}
	return func() error { return a.record(ctx, s, &r) }, nil
}

// lockMissing returns a lookup for each key that the query names and no row has. LockReads has locked the primary keys.
// If unique values are missing, lockMissing locks them too, and asks for another run.
func (a *Checker) lockMissing(ctx context.Context, s *strategy.Step, t strategy.TableRows) ([][2]uint64, error) {
	locks := a.conn.Source.EmptyLocks
	missing, err := new(queryRun).findMissing(ctx, a.readerAfterQuery(t.Selection.Step), t, &locks)
	if err != nil {
		return nil, err
	}
	keys := s.Locks.NotHeld(keysOfTable(t.Table, &locks, s.ReadsShared(t.Table)))
	if len(missing) == 0 || keys.Empty() || s.Facts.Coordinator != read.LocksOnly || s.Facts.Rerun != read.Harmless || s.Facts.Need == read.Locked {
		return missing, nil
	}
	if err := s.Locks.AcquireUnlocked(ctx, keys, s.Reading.Rows == read.LockRows /* keepsLocks */); err != nil {
		return nil, err
	}
	return nil, read.Again
}

// record stores a read at the coordinator if that tracks reads, and otherwise in the data source.
func (a *Checker) record(ctx context.Context, s *strategy.Step, r *queryRun) error {
	s.Journal.NoteRereads(r.rereads)
	if a.conn.Source.Optional.ReadTracker != nil && (s.Facts.Coordinator != read.LocksOnly || s.Facts.Shape == read.NoQuery) {
		if len(r.request.Tables) == 0 && !a.repeatable() { // With repeatable reads, the response also validates earlier reads.
			return nil
		}
		source := a.conn.Source
		_, checked, err := source.Optional.ReadTracker.CheckRead(ctx, a.state.Scope().XID, source.ResourceID, "", ext.CheckDecided{}, r.request)
		if !errors.Is(err, errors.ErrUnsupported) {
			return cmp.Or(err, rowlock.InvalidError(checked.Invalid))
		}
	}
	s.Locks.RememberRead(r.request, s.Exposure(s.Selections))
	return nil
}
