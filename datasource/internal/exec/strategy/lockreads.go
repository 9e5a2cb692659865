package strategy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

// maxReadRows is the maximum number of rows that one SELECT may lock.
const maxReadRows = 100_000

var (
	errUnlockableRead = errors.New("under LockReads a query must lock its rows")
	errMoreRows       = unlockable(fmt.Errorf("%w: it finds other rows each time that it runs", rm.ErrLockConflict))
)

// ExplainRead adds an explanation to an error that a query may have got only because LockReads made it lock its rows.
// It returns other errors unchanged.
func ExplainRead(d dialect.Dialect, err error) error {
	switch class := d.Classify(err); {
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

// LookAhead is a callback that runs before a statement queues for its rows. It calls look, which counts the rows that
// the statement would find. If the statement names rows by key that look did not find, LookAhead waits for the global
// transactions that hold these rows, and calls look again. Package answer implements it.
type LookAhead func(ctx context.Context, s *Step, targets []plan.Target, look func() (found int, _ error)) error

// LockReads runs a query under the LockReads setting. It returns the result only once the global transaction holds
// global locks on all rows that contributed to it. If the database cannot lock all rows while the query reads them, the
// query is repeated until it finds no new rows.
//
// If the statement is a write, LockReads does not run it. It only locks the rows that the queries within the statement
// read.
func (s *Step) LockReads(ctx context.Context, lookAhead LookAhead) (session.Result, error) {
	selections, err := s.PlanSelections(ctx)
	if err != nil || len(selections) == 0 && plan.Writes(s.Statement) {
		return session.Result{}, err
	}
	if len(selections) == 0 {
		return direct(ctx, s)
	}
	if err := s.spareCounters(selections); err != nil {
		return session.Result{}, err
	}
	s.Selections = selections
	locks := s.Session.Source.EmptyLocks
	if s.ReadMode == Reread {
		return s.reread(ctx, &locks, lookAhead)
	}
	clause, locksAll := s.readClause(selections)
	if clause == "" || s.Statement.Lock.Wait != sqlparse.SkipLocked {
		if err := s.queueForRead(ctx, selections, &locks, locksAll, lookAhead); err != nil {
			return session.Result{}, err
		}
	}
	if s.ReadMode == LockIfFound {
		if result, missed, err := s.runIfMissing(ctx); missed || err != nil {
			return result, err
		}
	}
	found := s.Session.Source.EmptyLocks
	for {
		before, _ := found.Size()
		result, err := s.runRead(ctx, selections, clause, locksAll)
		for _, sel := range selections {
			err = cmp.Or(err, sel.addTo(&found), sel.addTo(&locks))
		}
		if err == nil {
			err = s.acquire(ctx, &locks, clause != "")
		}
		if after, _ := found.Size(); err != nil || locksAll || after == before {
			return result, err
		}
		for _, sel := range selections {
			for i, t := range sel.Targets {
				if _, err := s.Reader.Current(ctx, t.Table, sel.Rows[i]); err != nil {
					return session.Result{}, err
				}
			}
		}
		if err := s.Rerun(ctx, retry.MoreRows, errMoreRows, nil); err != nil {
			return session.Result{}, err
		}
	}
}

// PlanSelections plans each SELECT in the statement, skipping SELECTs of temporary tables. It refuses a query of a
// table without a primary key, because such rows have no lock keys.
func (s *Step) PlanSelections(ctx context.Context) (all []*Selection, err error) {
	for _, sel := range s.Statement.Reads.Selects {
		part := NewStep(s.Env, Call{Request: s.Request, Args: s.Args, Fetch: session.Buffer, LocksReads: true})
		part.Statement = sel.Keys
		err := part.MakePlan(ctx)
		temporary := part.Strategy == plan.Direct && len(part.Targets) == 0
		if err == nil && !temporary && (part.Strategy == plan.Direct || len(part.Targets) < len(sel.Tables)) {
			err = sqlparse.Refuse("a query of a table or view without a primary key, in the SELECT from "+sel.Keys.Table, "add one")
		}
		s.RefusedByCache = err != nil
		if err != nil {
			return nil, err
		}
		if !temporary {
			all = append(all, &Selection{Step: part, Select: sel})
		}
	}
	return all, nil
}

// readClause returns the locking clause to append to the query, which may be empty. locksAll reports whether the
// database will lock all of the query's rows as it reads them.
func (s *Step) readClause(selections []*Selection) (clause string, locksAll bool) {
	if !s.caps.RowLocks {
		return "", true
	}
	first := selections[0]
	simple := len(selections) == 1 && first.Inline && first.Keys.Joined == nil && first.Targets[0].View == nil && !first.Targets[0].Table.Policies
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
// A transaction that cannot restart also looks up the query's other rows and queues for them. It must do so before the
// query locks them in the database, where it would block the rollback of their holder.
func (s *Step) queueForRead(ctx context.Context, selections []*Selection, known *image.Locks, locksAll bool, lookAhead LookAhead) error {
	guessed := s.Session.Source.EmptyLocks
	for _, sel := range selections {
		table := sel.Targets[0].Table
		err := cmp.Or(known.Add(table, sel.KnownRows()), known.Add(table, sel.RowsAsSpelled()))
		if err == nil && sel.NeedsPeek() && sel.Repeatable() && locksAll && s.queuesInPlace() {
			err = cmp.Or(sel.peek(ctx, lookAhead), sel.addTo(&guessed))
		}
		if err != nil {
			return err
		}
	}
	if err := s.acquire(ctx, known, false); err != nil || guessed.Empty() {
		return err
	}
	return s.Locks.Queue(ctx, s.Locks.NotHeld(lockkey.Exclusive(guessed.String())))
}

// Repeatable reports whether it is safe to call Find an extra time, without locks. It is not safe if the query calls a
// function, which may have side effects, or reads a view, whose rows are always looked up with a lock.
func (sel *Selection) Repeatable() bool {
	return (!sel.Inline || len(sel.Request.Parsed.Calls) == 0) && sel.Targets[0].View == nil
}

// peek sets sel.Rows by a read that takes no locks.
func (sel *Selection) peek(ctx context.Context, lookAhead LookAhead) error {
	read := func(query dialect.Statement) ([][]any, error) { return sel.Session.ReadUnlocked(ctx, query) }
	return lookAhead(ctx, sel.Step, sel.Targets[:1], func() (int, error) {
		err := sel.Find(ctx, read)
		return len(sel.Rows[0].Rows), err
	})
}

// queuesInPlace reports whether the transaction waits in the coordinator's queue while it keeps the database locks of
// its earlier statements.
func (s *Step) queuesInPlace() bool { return s.Locks.QueuesInPlace() && s.caps.RowLocks }

// acquire gets the global locks that the transaction does not hold yet. lockedLocally means that the rows are already
// locked in the database. In that case acquire does not wait in the queue, because the holder of the global lock may
// need the rows for its rollback.
func (s *Step) acquire(ctx context.Context, locks *image.Locks, lockedLocally bool) error {
	s.lockedByRead = lockkey.Exclusive(locks.String())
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
func (s *Step) runRead(ctx context.Context, selections []*Selection, clause string, locksAll bool) (_ session.Result, err error) {
	var out outcome
	if i := slices.IndexFunc(selections, func(sel *Selection) bool { return sel.Inline }); i >= 0 {
		sel := selections[i]
		locking := *sel.keys()
		locking.Tail += clause
		sel.Statement = &locking
		out, sel.Rows, err = runReturningKeys(ctx, sel.Step)
	} else if !plan.Writes(s.Statement) {
		text := s.Statement.Reads.Text
		if selections[0].Unlocked {
			text = s.Statement.Reads.PlainText
		}
		if !s.Statement.Reads.Nested || s.Statement.Reads.Lock != "" {
			// MySQL rejects a second locking clause for the same table.
			text += clause
		}
		out, err = s.send(ctx, session.Command{Statement: dialect.Statement{SQL: text, Args: s.Request.Args}, Fetch: session.Buffer})
	}
	if !locksAll {
		clause = ""
	}
	for _, sel := range selections {
		if err == nil && !sel.Inline {
			err = sel.Find(ctx, func(query dialect.Statement) ([][]any, error) {
				return s.Session.Query(ctx, query.SQL+clause, query.Args...)
			})
			if err != nil && ctx.Err() == nil && !s.dialect.Classify(err).Is(dialect.Deadlock) {
				err = unlockable(fmt.Errorf("select the keys of %s without the rest of the query: %w", sel.Keys.Table, err))
			}
		}
	}
	return out.Result, err
}

// Find selects the primary keys of the rows that the SELECT reads, and stores them in sel.Rows. It calls read to run
// one query per target.
func (sel *Selection) Find(ctx context.Context, read func(dialect.Statement) ([][]any, error)) error {
	sel.Rows = make([]image.Image, len(sel.Targets))
	for i, t := range sel.Targets {
		columns := rowread.KeyColumns(t.Named())
		text := sel.keys().Head + sel.dialect.SelectList(t.Statement.Qualifier(), columns) + sel.keys().Tail
		query := dialect.Statement{SQL: text, Args: sel.Args}
		if !sel.Inline {
			query = sel.Build().Clause("", sqlparse.Expr{SQL: text, Params: sel.Params}).Text(fmt.Sprint(" LIMIT ", maxReadRows+1)).Statement
		}
		values, err := read(query)
		err = cmp.Or(err, checkReadSize(t, len(values)))
		if err == nil && len(values) > 0 {
			sel.Rows[i], err = decodeTarget(ctx, sel.Step, t, columns, values, len(values[0])-len(columns))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addTo adds the lock keys of sel.Rows to locks.
func (sel *Selection) addTo(locks *image.Locks) (err error) {
	for i, rows := range sel.Rows {
		err = cmp.Or(err, checkReadSize(sel.Targets[i], len(rows.Rows)), locks.Add(sel.Targets[i].Table, rows))
	}
	return err
}

// checkReadSize refuses a SELECT that has found more than maxReadRows rows.
func checkReadSize(t plan.Target, rows int) error {
	if rows <= maxReadRows {
		return nil
	}
	return sqlparse.Refuse(fmt.Sprintf("a query of more than %d rows of table %s", maxReadRows, t.Table.Name), "narrow its WHERE")
}
