package exec

import (
	"context"
	"database/sql"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// This file gathers the facts from which package read decides how a statement reads.

var errReadOnly = errors.New("cannot change rows in a read-only transaction")

// hidesReadOnly reports whether a read-only transaction must be begun as an ordinary one. Under LockReads, queries get
// locking clauses, which servers refuse in a read-only transaction. The executor then rejects writes itself.
func (t *Tx) hidesReadOnly() bool {
	return t.options.ReadOnly && t.conn.source.LockReads && t.state.Scope().XID != "" && !t.allowsDirty
}

// driverOptions returns the options with which the driver begins the transaction.
func (t *Tx) driverOptions() TxOptions {
	o := t.options
	o.ReadOnly = o.ReadOnly && !t.hidesReadOnly()
	return o
}

// needOf returns the guarantee that the context asks for.
func (c *Conn) needOf(ctx context.Context, scope Scope) (read.Need, error) {
	switch {
	case scope.XID == "", sqlctx.AllowsDirty(ctx), sqlctx.IsBookkeeping(ctx): // Bookkeeping is the SDK's own SQL.
	case c.tx != nil && (c.tx.allowsDirty || c.tx.state.Failed()):
	case c.source.LockReads:
		return read.Locked, nil
	case scope.Repeatable() && !c.source.CommittedReads:
		return read.None, errReadsNotChecked
	case scope.Repeatable():
		return read.Repeatable, nil
	case c.source.CommittedReads:
		return read.Committed, nil
	}
	return read.None, nil
}

// factsOf returns the facts that follow from a statement and its context.
func (c *Conn) factsOf(ctx context.Context, scope Scope, st *sqlparse.Statement) (f read.Facts, err error) {
	writes := plan.Writes(st)
	if c.tx != nil && c.tx.hidesReadOnly() && writes {
		return f, errReadOnly
	}
	need, err := c.needOf(ctx, scope)
	if need == read.None || st.Reads == nil { // Reads is nil for a statement such as SHOW.
		return f, err
	}
	hasQuery, obstacle, err := c.readsTables(ctx, st)
	switch {
	case err != nil, !hasQuery && !writes:
		return f, err
	case !hasQuery:
		return read.Facts{Need: need, Shape: read.NoQuery}, nil
	}

	// The other workers of a queue are meant to take the rest of the rows that a subquery with SKIP LOCKED matches.
	skipsRows := st.Reads.Lock == "" && st.Reads.SkipsLocked && need != read.Locked
	f = read.Facts{Need: need, Shape: read.Effectful, Identified: obstacle == nil && !skipsRows, Rerun: c.rerunOf(ctx, st)}
	if writes {
		f.Shape = read.InWrite
	} else if f.Rerun != read.Noticeable && st.Kind == sqlparse.Read && !st.NestedLock {
		f.Shape = read.Plain
	}
	if need == read.Repeatable && f.Shape != read.Plain && st.Reads.Omitted != nil { // Only locks keep such reads repeatable.
		f.Identified = false
	}
	if err := c.checkReplica(ctx, st); err != nil {
		return f, err
	}
	f.Coordinator, err = c.coordinatorKind(ctx)
	return f, err
}

// readsTables reports whether a statement may read the application's tables, as opposed to system tables only. If it may,
// obstacle explains why AT cannot select the keys of their rows.
func (c *Conn) readsTables(ctx context.Context, st *sqlparse.Statement) (reads bool, obstacle, _ error) {
	for _, call := range st.Calls {
		f, err := c.source.schemas.Function(ctx, &c.session, call)
		if f.Reads.Any() {
			return true, sqlparse.Refuse("the function "+call.Name+" may read tables",
				"run its queries one by one, or, if it reads none, declare it IMMUTABLE or NO SQL"), nil
		}
		if err != nil {
			return false, nil, err
		}
	}
	for _, sel := range st.Reads.Selects {
		for _, t := range sel.Tables {
			system, err := meta.IsSystem(ctx, &c.session, c.dialect.ID(), t.Schema, t.Table)
			if err != nil || !system {
				return err == nil, st.Reads.Refusal, err
			}
		}
	}
	return false, nil, nil
}

// rerunOf judges a statement by its locks and its functions. A function that cannot be looked up may have side effects.
func (c *Conn) rerunOf(ctx context.Context, st *sqlparse.Statement) read.Rerun {
	if st.Reads.Lock != "" || st.ChangesSession {
		return read.Noticeable
	}
	rerun := read.Harmless
	for _, call := range st.Calls {
		switch f, err := c.source.schemas.Function(ctx, &c.session, call); { // checkCalls reports the error.
		case f.SideEffects || err != nil:
			return read.Noticeable
		case f.Random:
			rerun = read.Random
		}
	}
	return rerun
}

func (c *Conn) coordinatorKind(ctx context.Context) (read.Coordinator, error) {
	tracks := false
	if tracker := c.source.Optional.ReadTracker; tracker != nil && c.source.CommittedReads {
		var err error
		tracks, err = tracker.TracksReads(ctx)
		if err != nil {
			return read.LocksOnly, err
		}
	}
	switch {
	case tracks && c.source.changes.ListsWriters():
		return read.ListsWriters, nil
	case tracks:
		return read.TracksReads, nil
	case !c.source.LockReads:
		c.warnOfFallback(ctx)
	}
	return read.LocksOnly, nil
}

// isBareQuery reports whether an autocommit statement needs no transaction in the database.
func isBareQuery(st *sqlparse.Statement, f read.Facts) bool {
	isChecked := f.Shape == read.Plain && (f.Coordinator != read.LocksOnly || !f.Identified)
	return !plan.Protected(st) && f.Need != read.Locked && (f.Rerun == read.Harmless || isChecked)
}

// currentFacts adds the facts that can change between the attempts at a statement.
func (t *Tx) currentFacts(ctx context.Context, st *sqlparse.Statement, f read.Facts, h read.History) read.Facts {
	if f.Need == read.None || f.Shape == read.NoQuery {
		return f
	}
	s := &t.conn.session
	switch {
	case h.Met&read.Untracked != 0:
		f.Coordinator = read.LocksOnly
	case f.Coordinator == read.ListsWriters && !t.conn.source.changes.ListsWriters():
		f.Coordinator = read.TracksReads
	}
	f.HasTime = t.answers.HasTime()
	f.ReadOnly = t.options.ReadOnly
	f.MayLock = t.locks.MayAcquire()
	f.UsedSpare = s.HasUsedSpare()
	f.HasSpare = s.HasSpare() && !st.UsesInsertID && !t.conn.ManuallyControlled()
	f.Transaction = read.Used
	switch {
	case t.state.Bare() && !t.conn.ManuallyControlled():
		f.Transaction = read.Bare
	case t.state.Restartable() && !t.state.Bare():
		f.Transaction = read.Restartable
	}

	switch {
	case t.state.Bare(), f.Need == read.Locked:
	case !s.Caps.RowLocks: // SQLite
		f.KeepsLocks = !f.ReadOnly
		if f.ReadOnly {
			f.View = read.Snapshot
		}
	case s.Caps.ScanLocks && s.Isolation() == sql.LevelSerializable:
		f.KeepsLocks = true
	case s.LocksGaps(ctx):
		f.View = read.InnoDBSnapshot
	case st.Reads.Lock != "" && f.Transaction == read.Restartable: // The statement learns its isolation level as it runs.
	case s.UsesSnapshot(ctx):
		f.View = read.Snapshot
	}
	return f
}
