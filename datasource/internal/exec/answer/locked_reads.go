package answer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// This file records the reads of a query that Step.LockReads has run under CommittedReads, for the check of later writes.

// SupersedeReads records a SELECT … FOR UPDATE that has locked its rows globally. The application will base its write on
// this result, so earlier plain reads of the same columns must not make that write fail as stale.
func (a *Checker) SupersedeReads(ctx context.Context, s *strategy.Step, call strategy.Call) error {
	r := queryRun{request: newCheckRead(s)}
	r.request.Locked = true
	for _, sel := range s.Selections {
		tables, _ := sel.ColumnsBy(s.Statement.Reads.Returns)
		if !sel.Inline { // Only an inline SELECT has read its rows along with the application's result.
			continue
		}
		for i := range sel.Rows {
			tables[i].Rows = sel.Rows[i].Rows
			r.addTable(tables[i], nil)
		}
	}
	return a.record(ctx, s, call.TracksReads, &r)
}

// RememberValues records the values that a plain query has returned, because its locks do not stop every writer. If the
// error wraps a retry.Reason, the query must run again.
func (a *Checker) RememberValues(ctx context.Context, s *strategy.Step, call strategy.Call) error {
	record, err := a.CollectValues(ctx, s, call)
	if err != nil {
		return err
	}
	return record()
}

// CollectValues does the part of RememberValues that needs the query's transaction. The returned function records the
// values, so that the caller can first check the query's answer.
func (a *Checker) CollectValues(ctx context.Context, s *strategy.Step, call strategy.Call) (record func() error, _ error) {
	if len(s.Values) == 0 {
		return func() error { return nil }, nil
	}
	r := queryRun{request: newCheckRead(s)}
	r.request.Proven = true
	for _, t := range s.Values {
		missing, err := a.lockMissing(ctx, s, call, t)
		if err != nil {
			return nil, err
		}
		r.addTable(t, append(missing, uniqueValueLookups(t)...))
	}
	return func() error { return a.record(ctx, s, call.TracksReads, &r) }, nil
}

// lockMissing returns a lookup for each key that the query names and no row has. LockReads has locked the primary keys.
// If unique values are missing, lockMissing locks them too, and asks for another run.
func (a *Checker) lockMissing(ctx context.Context, s *strategy.Step, call strategy.Call, t strategy.TableRows) ([][2]uint64, error) {
	locks := a.conn.Source.EmptyLocks
	missing, err := new(queryRun).findMissing(ctx, a.readerAfterQuery(t.Selection.Step), t, &locks)
	if err != nil {
		return nil, err
	}
	keys := s.Locks.NotHeld(keysOfTable(t.Table, &locks, s.ReadsShared(t.Table)))
	if len(missing) == 0 || keys.Empty() || call.TracksReads || !call.MayRunTwice {
		return missing, nil
	}
	if err := s.Locks.AcquireUnlocked(ctx, keys, s.ReadMode == strategy.LockRows /* keepsLocks */); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("%w: the query [%s]: %w", rm.ErrLockConflict, s.Statement.Reads.Summary, retry.ReadAgain)
}

// record stores a read at the coordinator if that tracks reads, and otherwise in the data source.
func (a *Checker) record(ctx context.Context, s *strategy.Step, tracked bool, r *queryRun) error {
	s.Journal.NoteRereads(r.rereads)
	if tracked {
		if len(r.request.Tables) == 0 && !a.repeatable() { // With repeatable reads, the response also validates earlier reads.
			return nil
		}
		source := a.conn.Source
		_, checked, err := source.Optional.ReadTracker.CheckRead(ctx, a.state.Scope().XID, source.ResourceID, "", ext.CheckDecided{}, r.request)
		if !errors.Is(err, errors.ErrUnsupported) {
			return cmp.Or(err, rowlock.InvalidError(checked.Invalid))
		}
	}
	s.Locks.RememberRead(r.request, s.ReadGap != nil)
	return nil
}
