package strategy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

// An unprotected query may return values that another global transaction later rolls
// back. Under the setting LockReads, a query takes global locks on the rows that it
// reads, and keeps them until its global transaction ends. This file runs such
// queries.
//
// AT needs the primary keys of all rows that contribute to the result. A Selection
// is one SELECT of the statement. It is "inline" if the application's own query can
// return the keys as hidden extra columns. For aggregates and subqueries, a separate
// query selects the keys. Where it can, AT also adds a locking clause, so that the
// rows cannot change before their global locks are held. A target is one table of a
// SELECT.

// maxReadRows is the maximum number of rows that one SELECT may lock.
const maxReadRows = 100_000

var (
	errUnlockableRead = errors.New("under LockReads a query must lock its rows")
	errMoreRows       = unlockable(fmt.Errorf("%w: it finds other rows each time that it runs", rm.ErrLockConflict))
)

// ExplainRead adds an explanation to an error that a query may have got only because LockReads made it lock its rows.
// It returns other errors unchanged.
func ExplainRead(d dialect.Dialect, err error) error {
	class := d.Classify(err)
	switch {
	case class.Is(dialect.Deadlock) && !class.Is(dialect.Victim):
		return fmt.Errorf("%w: a row has changed since the local transaction's snapshot: %w", rm.ErrLockConflict, err)
	case plan.IsRefusal(err), errors.Is(err, image.ErrUnlockable), class.Is(dialect.Denied), sqlerr.ReadOnly(err):
		return unlockable(err)
	}
	return err
}

// unlockable wraps the reason why a query cannot lock its rows, and adds advice on how to run the query without locks.
func unlockable(err error) error {
	if errors.Is(err, errUnlockableRead) {
		return err
	}
	return fmt.Errorf("%w: %w; if it may see changes that are rolled back later, give it a context of datasource.AllowDirty", errUnlockableRead, err)
}

// Selection is one SELECT within a statement, such as the main query or a subquery. It has a Step of its own, whose
// plan gives the tables that the SELECT reads.
type Selection struct {
	*Step
	sqlparse.Select
	// Rows holds the keys of the rows that the SELECT found in its latest run, with one image per target.
	Rows []image.Image
}

// MayGainRows reports whether an insert could change the result of a query, although the query does not name the new row
// by key. Row locks cannot prevent such a phantom.
func MayGainRows(selections []*Selection) bool {
	sel := selections[0]
	return len(selections) > 1 || len(sel.Targets) > 1 || len(sel.Names(sel.Targets[0])) == 0
}

// LookAhead is a callback that runs before a statement queues for its rows. It calls look, which counts the rows that
// the statement would find. If the statement names rows by key that look did not find, LookAhead waits for the global
// transactions that hold these rows, and calls look again. Package answer implements it.
type LookAhead func(ctx context.Context, s *Step, targets []plan.Target, look func() (found int, _ error)) error

// LockReads runs a query under the LockReads setting. It returns the result only once the global transaction holds
// global locks on all rows that contributed to it. If the database cannot lock all rows while the query reads them, the
// query is repeated until it finds no new rows. selections is the result of PlanSelections.
//
// If the statement is a write, LockReads does not run it. It only locks the rows that the queries within the statement
// read.
func (s *Step) LockReads(ctx context.Context, selections []*Selection, lookAhead LookAhead) (session.Result, error) {
	if len(selections) == 0 {
		if plan.Writes(s.Statement) {
			return session.Result{}, nil
		}
		return direct(ctx, s)
	}
	writeReadsCounters := plan.Writes(s.Statement) && len(s.counterTables(selections)) > 0
	if writeReadsCounters && s.Session.Source.CommittedReads && s.Locks.CoordinatorShares(ctx) {
		return session.Result{}, nil // Even a shared lock would deadlock two transactions that each copy a row and then change it.
	}
	if err := s.ChooseSharing(ctx, selections); err != nil {
		return session.Result{}, err
	}

	s.Selections = selections
	locks := s.newReadLocks()
	// With Reread, the query takes no database locks. With LockIfFound, it takes
	// none if it finds no rows.
	if s.Reading.Rows == read.Reread {
		return s.reread(ctx, locks, lookAhead)
	}
	clause, locksAll := s.readClause(selections)
	skipsLocked := clause != "" && s.Statement.Lock.Wait == sqlparse.SkipLocked
	if !skipsLocked {
		if err := s.queueForRead(ctx, selections, locks, locksAll, lookAhead); err != nil {
			return session.Result{}, err
		}
	}
	if s.Reading.Rows == read.LockIfFound {
		result, missed, err := s.runIfMissing(ctx)
		if err != nil {
			return result, err
		}
		if missed {
			return result, nil
		}
	}
	return s.readUntilLocked(ctx, locks, clause, locksAll)
}

// readUntilLocked runs the query, adds the rows that it has read to locks, and acquires these global locks. Unless
// locksAll is true, it repeats this until a run finds no new rows. clause and locksAll are the results of
// readClause.
func (s *Step) readUntilLocked(ctx context.Context, locks *readLocks, clause string, locksAll bool) (session.Result, error) {
	found := s.newReadLocks() // the rows of all runs so far
	for {
		foundBefore, _ := found.Size()
		result, err := s.runRead(ctx, s.Selections, clause, locksAll)
		if err != nil {
			return result, err
		}
		for _, sel := range s.Selections {
			if err := sel.addTo(found); err != nil {
				return result, err
			}
			if err := sel.addTo(locks); err != nil {
				return result, err
			}
		}
		s.RanBeforeLocks = s.RanBeforeLocks || !s.Locks.NotHeld(locks.keys()).Empty()
		if err := s.acquire(ctx, locks, clause != ""); err != nil {
			return result, err
		}
		if foundAfter, _ := found.Size(); locksAll || foundAfter == foundBefore {
			return result, nil
		}

		// Lock the rows in the database before the next run, by reading them by their keys.
		for _, sel := range s.Selections {
			for i, t := range sel.Targets {
				if _, err := s.Reader.Current(ctx, t.Table, sel.Rows[i]); err != nil {
					return session.Result{}, err
				}
			}
		}
		if err := s.Rerun(ctx, retry.MoreRows, errMoreRows, nil /* from */); err != nil { // nil if another run is allowed
			return session.Result{}, err
		}
	}
}

// PlanSelections plans each SELECT in the statement, skipping SELECTs of temporary tables. It refuses a query of a
// table without a primary key, because such rows have no lock keys.
func (s *Step) PlanSelections(ctx context.Context) (all []*Selection, err error) {
	selects := s.Statement.Reads.Selects
	if s.LeavesReadTablesUnlocked() {
		selects = []sqlparse.Select{selects[0]}
		selects[0].Keys = selects[0].PlainKeys
	}
	for _, sel := range selects {
		selection, err := s.planSelection(ctx, sel)
		s.RefusedByCache = err != nil // A stale cached schema may be the cause.
		if err != nil {
			return nil, err
		}
		if selection != nil {
			all = append(all, selection)
		}
	}
	return all, nil
}

// LeavesReadTablesUnlocked reports whether a query with SKIP LOCKED takes global locks only on the tables of its locking
// clause. Workers would otherwise wait for each other at a row that they all read, such as the parent of their jobs.
func (s *Step) LeavesReadTablesUnlocked() bool {
	reads := s.Statement.Reads
	return s.Facts.Need == read.Committed && s.Facts.Coordinator == read.ListsWriters && s.ListsRows() &&
		reads.SkipsLocked && reads.Lock != "" && len(reads.Selects) > 0 && reads.Selects[0].Inline
}

// dropUnlockedRows empties the Rows of the joined tables that FOR UPDATE OF does not name.
func (sel *Selection) dropUnlockedRows() error {
	tree, err := sel.Session.Tree(sel.Request.SQL)
	if err != nil {
		return err
	}
	for i, t := range sel.Targets {
		isUnlocked := func(item *sqlparse.FromItem) bool { return !item.Locked && item.Qualifier() == t.Statement.Qualifier() }
		if slices.ContainsFunc(tree.Root.Blocks[0].From, isUnlocked) {
			sel.Rows[i] = image.Image{}
		}
	}
	return nil
}

// planSelection plans one SELECT of the statement. It returns nil for a SELECT of temporary tables.
func (s *Step) planSelection(ctx context.Context, sel sqlparse.Select) (*Selection, error) {
	step := NewStep(s.Env, Call{Request: s.Request, Args: s.Args, Fetch: session.Buffer, Facts: s.Facts, Reading: s.Reading})
	step.Statement = sel.Keys
	if err := step.MakePlan(ctx); err != nil {
		return nil, err
	}
	if step.Strategy == plan.Direct && len(step.Targets) == 0 { // temporary tables
		return nil, nil
	}
	if step.Strategy == plan.Direct || len(step.Targets) < len(sel.Tables) {
		return nil, sqlparse.Refuse("a query of a table or view without a primary key that this user can see, in the SELECT from "+sel.Keys.Table, "add one")
	}
	return &Selection{Step: step, Select: sel}, nil
}

// readClause returns the locking clause to append to the query, which may be empty. locksAll reports whether the
// database will lock all of the query's rows as it reads them. InnoDB (ScanLocks)
// always does, and so does a database with a single write lock. PostgreSQL is relied
// on only for a simple query of one table.
func (s *Step) readClause(selections []*Selection) (clause string, locksAll bool) {
	if !s.caps.RowLocks {
		return "", true
	}
	first := selections[0]
	singleTable := len(selections) == 1 && first.Inline && first.Keys.Joined == nil
	simple := singleTable && first.Targets[0].View == nil && !first.Targets[0].Table.Policies
	locksAll = s.caps.ScanLocks || simple
	if own := s.Statement.Reads.Lock; own != "" {
		// FOR KEY SHARE does not block updates.
		return " " + own, locksAll && s.Statement.Lock.Strength != sqlparse.ForKeyShare
	}
	if locksAll {
		clause = s.dialect.ForUpdate(dialect.LockValues, "")
	}
	return clause, locksAll
}

// queueForRead acquires global locks on the rows that the query names by primary key, and adds them to known.
//
// A transaction that cannot restart, because the application has seen its earlier
// results, also looks up the query's other rows without locks (peeks), and queues
// for them at the coordinator. It must do so before the query locks them in the
// database, where it would block the rollback of their holder.
func (s *Step) queueForRead(ctx context.Context, selections []*Selection, known *readLocks, locksAll bool, lookAhead LookAhead) error {
	guessed := s.newReadLocks()
	for _, sel := range selections {
		table := sel.Targets[0].Table
		if err := known.Add(table, sel.KnownRows()); err != nil {
			return err
		}

		shouldPeek := sel.NeedsPeek() && sel.Repeatable() && locksAll && s.queuesInPlace()
		if !shouldPeek {
			continue
		}
		if err := sel.peek(ctx, lookAhead); err != nil {
			return err
		}
		if err := sel.addTo(guessed); err != nil {
			return err
		}
	}

	if err := s.acquire(ctx, known, false /* lockedLocally */); err != nil {
		return err
	}
	if guessed.Empty() {
		return nil
	}
	return s.Locks.Queue(ctx, s.Locks.NotHeld(guessed.keys()))
}

// Repeatable reports whether it is safe to call Find an extra time, without locks. It is not safe if the query calls a
// function, which may have side effects, or reads a view, whose rows Find looks up with a lock.
func (sel *Selection) Repeatable() bool {
	callsFunctions := sel.Inline && len(sel.Request.Parsed.Calls) > 0
	return !callsFunctions && (sel.Targets[0].View == nil || sel.readsViewsUnlocked())
}

// readsViewsUnlocked reports whether Find takes the keys of a view's rows from the view alone.
func (sel *Selection) readsViewsUnlocked() bool {
	return sel.Facts.Need != read.Locked
}

// peek sets sel.Rows by a read that takes no locks.
func (sel *Selection) peek(ctx context.Context, lookAhead LookAhead) error {
	unlocked := func(query dialect.Statement) ([][]any, error) { return sel.Session.ReadUnlocked(ctx, query) }
	return lookAhead(ctx, sel.Step, sel.Targets[:1], func() (int, error) {
		err := sel.Find(ctx, unlocked)
		return len(sel.Rows[0].Rows), err
	})
}

// queuesInPlace reports whether the transaction waits in the coordinator's queue while it keeps the database locks of
// its earlier statements.
func (s *Step) queuesInPlace() bool { return s.Locks.QueuesInPlace() && s.caps.RowLocks }

// acquire gets the global locks that the transaction does not hold yet. lockedLocally means that the rows are already
// locked in the database. In that case acquire does not wait in the queue, because the holder of the global lock may
// need the rows for its rollback.
func (s *Step) acquire(ctx context.Context, locks *readLocks, lockedLocally bool) error {
	s.lockedByRead = locks.keys()
	keys := s.Locks.NotHeld(s.lockedByRead)
	if keys.Empty() {
		return nil
	}
	reserve := s.Locks.TryReserve
	if s.queuesInPlace() && !lockedLocally {
		reserve = s.Locks.Queue
	}
	if err := reserve(ctx, keys); err != nil {
		return err
	}
	return s.Locks.Acquire(ctx, keys)
}

// runRead runs the query once, and sets the Rows of each selection. An inline selection gets its keys as hidden columns
// of the result. The other selections need separate queries for their keys. These run after the main query, because
// they might find fewer rows if they ran before it.
func (s *Step) runRead(ctx context.Context, selections []*Selection, clause string, locksAll bool) (session.Result, error) {
	out, err := s.runMainQuery(ctx, selections, clause)
	if err != nil {
		return out.Result, err
	}

	if !locksAll {
		clause = ""
	}
	for _, sel := range selections {
		if sel.Inline {
			continue
		}
		err := sel.Find(ctx, func(query dialect.Statement) ([][]any, error) {
			return s.Session.Query(ctx, query.SQL+clause, query.Args...)
		})
		if err == nil {
			continue
		}
		if ctx.Err() != nil || s.dialect.Classify(err).Is(dialect.Deadlock) {
			return out.Result, err
		}
		return out.Result, unlockable(fmt.Errorf("select the keys of %s without the rest of the query: %w", sel.Keys.Table, err))
	}
	return out.Result, nil
}

// SelectsValues reports whether LockReads selects hidden copies of the values that a query returns. Global locks do not stop a
// writer outside of global transactions, so only these values show that a later save would lose its update.
func (s *Step) SelectsValues() bool {
	return s.Session.Source.CommittedReads && !s.Reading.KeysOnly && s.Statement.Reads.Lock == "" && !plan.Writes(s.Statement)
}

// runMainQuery runs the application's query with the locking clause, and sets the Rows of the inline selection, if
// there is one. Without an inline selection, it does nothing for a statement that writes.
func (s *Step) runMainQuery(ctx context.Context, selections []*Selection, clause string) (out outcome, err error) {
	if i := slices.IndexFunc(selections, func(sel *Selection) bool { return sel.Inline }); i >= 0 {
		inline := selections[i]
		locking := *inline.keysStatement()
		locking.Tail += clause
		inline.Statement = &locking
		if s.SelectsValues() {
			return s.runReturningValues(ctx, inline)
		}
		out, inline.Rows, err = runReturningKeys(ctx, inline.Step)
		if err == nil && len(inline.Targets) > 1 && s.LeavesReadTablesUnlocked() {
			err = inline.dropUnlockedRows()
		}
		return out, err
	}
	if plan.Writes(s.Statement) {
		return outcome{}, nil
	}

	text := s.Statement.Reads.Text
	if selections[0].Unlocked {
		text = s.Statement.Reads.PlainText
	}
	if !s.Statement.Reads.Nested || s.Statement.Reads.Lock != "" {
		// MySQL rejects a second locking clause for the same table.
		text += clause
	}
	return s.send(ctx, session.Command{Statement: dialect.Statement{SQL: text, Args: s.Request.Args}, Fetch: session.Buffer})
}

// Find selects the primary keys of the rows that the SELECT reads, and stores them in sel.Rows. It calls run for
// one query per target.
func (sel *Selection) Find(ctx context.Context, run func(dialect.Statement) ([][]any, error)) error {
	sel.Rows = make([]image.Image, len(sel.Targets))
	for i, t := range sel.Targets {
		columns := rowread.KeyColumns(t.Named())
		text := sel.keysStatement().Head + sel.dialect.SelectList(t.Statement.Qualifier(), columns) + sel.keysStatement().Tail
		query := dialect.Statement{SQL: text, Args: sel.Args}
		if !sel.Inline {
			query = sel.Build().Clause("", sqlparse.Expr{SQL: text, Params: sel.Params}).Text(fmt.Sprint(" LIMIT ", maxReadRows+1)).Statement
		}

		values, err := run(query)
		if err != nil {
			return err
		}
		if err := checkReadSize(t, len(values)); err != nil {
			return err
		}
		if len(values) == 0 {
			continue
		}
		keysAt := len(values[0]) - len(columns) // the key columns come last
		if t.View != nil && sel.readsViewsUnlocked() {
			sel.Rows[i], err = sel.Reader.Decode(t.Table, rowread.KeyColumns(t.Table), values, keysAt)
		} else {
			sel.Rows[i], err = decodeTarget(ctx, sel.Step, t, columns, values, keysAt)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addTo adds the lock keys of sel.Rows to locks.
func (sel *Selection) addTo(locks *readLocks) error {
	for i, rows := range sel.Rows {
		if err := checkReadSize(sel.Targets[i], len(rows.Rows)); err != nil {
			return err
		}
		if err := locks.Add(sel.Targets[i].Table, rows); err != nil {
			return err
		}
	}
	return nil
}

// checkReadSize refuses a SELECT that has found more than maxReadRows rows.
func checkReadSize(t plan.Target, rows int) error {
	if rows <= maxReadRows {
		return nil
	}
	return sqlparse.Refuse(fmt.Sprintf("a query of more than %d rows of table %s", maxReadRows, t.Table.Name), "narrow its WHERE")
}
