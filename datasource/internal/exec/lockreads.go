package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

const (
	// maxReadRows bounds the rows that one SELECT may lock.
	maxReadRows = 100_000
	// maxReadRounds bounds how often a query without a locking clause runs while it keeps finding other rows.
	maxReadRounds = 10
)

var (
	errUnlockableRead = errors.New("under LockReads a query must lock its rows")
	errReadOnly       = errors.New("cannot change rows in a read-only transaction")
)

// locksReads reports whether the transaction's queries lock their rows, unless their own contexts say otherwise.
func (t *Tx) locksReads() bool { return t.conn.source.LockReads && t.scope.XID != "" && !t.allowsDirty }

// driverOptions leaves ReadOnly to the executor where the server would refuse the locking clauses of queries.
func (t *Tx) driverOptions() TxOptions {
	o := t.options
	o.ReadOnly = o.ReadOnly && !t.locksReads()
	return o
}

// mustLock reports whether a statement has to lock the rows that it reads, and refuses one that cannot.
func (c *Conn) mustLock(ctx context.Context, scope Scope, st *sqlparse.Statement) (bool, error) {
	if c.tx != nil && c.tx.options.ReadOnly && c.tx.locksReads() && plan.Writes(st) {
		return false, errReadOnly
	}
	if st.Reads == nil || scope.XID == "" || sqlctx.AllowsDirty(ctx) || sqlctx.IsBookkeeping(ctx) ||
		c.tx != nil && (c.tx.allowsDirty || c.tx.rollbackOnly != nil) {
		return false, nil
	}
	for _, call := range st.Calls {
		if f, err := c.source.functions.find(ctx, c, call); f.Reads {
			return true, sqlparse.Refuse("the function "+call.Name+" may read tables",
				"run its queries one by one, or, if it reads none, declare it IMMUTABLE or NO SQL")
		} else if err != nil {
			return true, err
		}
	}
	for _, sel := range st.Reads.Selects {
		for _, t := range sel.Tables {
			if system, err := meta.IsSystem(ctx, &c.session, c.dialect.ID(), t.Schema, t.Table); err != nil || !system {
				return true, cmp.Or(err, st.Reads.Refusal)
			}
		}
	}
	return false, nil
}

// explainRead says what to do about an error that the query might not have had without its locks.
func (c *Conn) explainRead(err error) error {
	switch class := c.dialect.Classify(err); {
	case class.Is(dialect.Deadlock) && !class.Is(dialect.Victim):
		return fmt.Errorf("%w: a row has changed since the local transaction's snapshot: %w", rm.ErrLockConflict, err)
	case isRefusal(err), errors.Is(err, image.ErrUnlockable), class.Is(dialect.Denied), sqlerr.ReadOnly(err):
		return unlockable(err)
	}
	return err
}

func unlockable(err error) error {
	if errors.Is(err, errUnlockableRead) {
		return err
	}
	return fmt.Errorf("%w: %w; if it may see changes that are rolled back later, give it a context of datasource.AllowDirty", errUnlockableRead, err)
}

// selection is one planned SELECT of a query, and the rows of each target that it has found last.
type selection struct {
	*step
	sqlparse.Select
	found []image.Image
}

// lockRead runs a query, and returns its result once the global transaction holds all rows that it was made of. Of a
// statement that writes, it only locks the rows that its queries read.
func lockRead(ctx context.Context, s *step) (Result, error) {
	selections, err := planSelections(ctx, s)
	if err != nil || len(selections) == 0 && plan.Writes(s.Statement) {
		return Result{}, err
	}
	if len(selections) == 0 {
		return direct(ctx, s)
	}
	s.selections = selections
	clause, locksAll := s.readClause(selections)
	locks := s.journal.source.EmptyLocks
	if clause == "" || s.Statement.Lock.Wait != sqlparse.SkipLocked {
		if err := s.queueForRead(ctx, selections, &locks, locksAll); err != nil {
			return Result{}, err
		}
	}
	found := s.journal.source.EmptyLocks
	for range maxReadRounds {
		before, _ := found.Size()
		result, err := s.runRead(ctx, selections, clause, locksAll)
		for _, sel := range selections {
			err = cmp.Or(err, sel.addTo(&found), sel.addTo(&locks))
		}
		if err == nil {
			err = s.holdRows(ctx, &locks, clause != "")
		}
		if after, _ := found.Size(); err != nil || locksAll || after == before {
			return result, err
		}
		for _, sel := range selections {
			for i, t := range sel.Targets {
				if _, err := s.rows.Current(ctx, t.Table, sel.found[i]); err != nil {
					return Result{}, err
				}
			}
		}
	}
	return Result{}, unlockable(fmt.Errorf("%w: it finds other rows each time that it runs", rm.ErrLockConflict))
}

// planSelections leaves out those of temporary tables.
func planSelections(ctx context.Context, s *step) (all []*selection, err error) {
	for _, sel := range s.Statement.Reads.Selects {
		part := newStep(s.tx, s.request, s.Args, Buffer)
		part.Statement = sel.Keys
		err := part.makePlan(ctx)
		temporary := part.Strategy == plan.Direct && len(part.Targets) == 0
		if err == nil && !temporary && (part.Strategy == plan.Direct || len(part.Targets) < len(sel.Tables)) {
			err = sqlparse.Refuse("a query of a table or view without a primary key, in the SELECT from "+sel.Keys.Table, "add one")
		}
		if s.names, s.refusedByCache = append(s.names, part.names...), err != nil; err != nil {
			return nil, err
		}
		if !temporary {
			all = append(all, &selection{step: part, Select: sel})
		}
	}
	return all, nil
}

// readClause returns the query's locking clause, and whether the database then locks all of its rows as it reads them.
func (s *step) readClause(selections []*selection) (clause string, locksAll bool) {
	if !s.caps.RowLocks {
		return "", true
	}
	first := selections[0]
	simple := len(selections) == 1 && first.Inline && first.Keys.Joined == nil && first.Targets[0].View == nil && !first.Targets[0].Table.Policies
	locksAll = s.caps.ScanLocks || simple
	if own := s.Statement.Reads.Lock; own != "" {
		return " " + own, locksAll && s.Statement.Lock.Strength != sqlparse.ForKeyShare // which admits updates
	}
	if locksAll {
		clause = s.dialect.ForUpdate(dialect.LockValues, "")
	}
	return clause, locksAll
}

// queueForRead locks the rows that the query names by key. A transaction that cannot let go of the database's locks
// also waits for its turn at the others, before the query takes those.
func (s *step) queueForRead(ctx context.Context, selections []*selection, known *image.Locks, locksAll bool) error {
	l, guessed := &s.tx.locker, s.journal.source.EmptyLocks
	for _, sel := range selections {
		rows := sel.KnownRows()
		err := known.Add(sel.Targets[0].Table, rows)
		if err == nil && len(rows.Rows) == 0 && sel.repeatable() && locksAll && l.queuesInPlace() {
			err = cmp.Or(sel.peek(ctx), sel.addTo(&guessed))
		}
		if err != nil {
			return err
		}
	}
	if err := s.holdRows(ctx, known, false); err != nil || guessed.Empty() {
		return err
	}
	return l.queue(ctx, l.source.held.missing(s.tx.scope.XID, guessed.String()))
}

// repeatable reports whether find may run once more. A function may not be safe to repeat, and the rows of a view are
// found under lock.
func (sel *selection) repeatable() bool {
	return (!sel.Inline || len(sel.request.Parsed.Calls) == 0) && sel.Targets[0].View == nil
}

// peek finds the rows without locking them.
func (sel *selection) peek(ctx context.Context) error {
	read := func(query dialect.Statement) ([][]any, error) { return readUnlocked(ctx, sel.step, query) }
	err := sel.find(ctx, read)
	if err == nil && sel.caps.ScanLocks && sel.tx.answers.awaitExpectedMiss(ctx, sel.step, sel.Targets[0], len(sel.found[0].Rows)) {
		return sel.find(ctx, read)
	}
	return err
}

// queuesInPlace reports whether the transaction waits for its turn with the locks of its earlier statements.
func (l *locker) queuesInPlace() bool { return l.queues && !l.canLetGo() && l.tx.conn.caps.RowLocks }

// holdRows gets global locks. It does not queue for rows that are locked in the database: their holder may roll back.
func (s *step) holdRows(ctx context.Context, locks *image.Locks, lockedLocally bool) error {
	l := &s.tx.locker
	s.lockedByRead = lockKey{text: locks.String()}
	keys := l.source.held.missing(s.tx.scope.XID, s.lockedByRead.text)
	if keys.text == "" {
		return nil
	}
	turn := l.tryReserve
	if l.queuesInPlace() && !lockedLocally {
		turn = l.queue
	}
	if err := turn(ctx, keys); err != nil {
		return err
	}
	return l.hold(ctx, keys)
}

// runRead runs the query, and finds the rows of its selections. Further queries follow it, as earlier ones might find fewer.
func (s *step) runRead(ctx context.Context, selections []*selection, clause string, locksAll bool) (_ Result, err error) {
	var out outcome
	if i := slices.IndexFunc(selections, func(sel *selection) bool { return sel.Inline }); i >= 0 {
		sel, locking := selections[i], *selections[i].Keys
		locking.Tail += clause
		sel.Statement = &locking
		out, sel.found, err = runReturningKeys(ctx, sel.step)
	} else if !plan.Writes(s.Statement) {
		text := s.Statement.Reads.Text
		if !s.Statement.Reads.Nested || s.Statement.Reads.Lock != "" { // MySQL refuses a second clause for one table
			text += clause
		}
		out, err = s.send(ctx, Command{Statement: dialect.Statement{SQL: text, Args: s.request.Args}, Fetch: Buffer})
	}
	if !locksAll {
		clause = ""
	}
	for _, sel := range selections {
		if err == nil && !sel.Inline {
			err = sel.find(ctx, func(query dialect.Statement) ([][]any, error) {
				return s.session.Query(ctx, query.SQL+clause, query.Args...)
			})
			if err != nil && ctx.Err() == nil && !s.dialect.Classify(err).Is(dialect.Deadlock) {
				err = unlockable(fmt.Errorf("select the keys of %s without the rest of the query: %w", sel.Keys.Table, err))
			}
		}
	}
	return out.Result, err
}

// find selects the keys of each target.
func (sel *selection) find(ctx context.Context, read func(dialect.Statement) ([][]any, error)) error {
	sel.found = make([]image.Image, len(sel.Targets))
	for i, t := range sel.Targets {
		columns := rowread.KeyColumns(t.Named())
		text := sel.Keys.Head + sel.dialect.SelectList(t.Statement.Qualifier(), columns) + sel.Keys.Tail
		query := dialect.Statement{SQL: text, Args: sel.Args}
		if !sel.Inline {
			query = sel.Build().Clause("", sqlparse.Expr{SQL: text, Params: sel.Params}).Text(fmt.Sprint(" LIMIT ", maxReadRows+1)).Statement
		}
		values, err := read(query)
		if err = cmp.Or(err, checkReadSize(t, len(values))); err == nil && len(values) > 0 {
			sel.found[i], err = decodeTarget(ctx, sel.step, t, columns, values, len(values[0])-len(columns))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (sel *selection) addTo(locks *image.Locks) (err error) {
	for i, rows := range sel.found {
		err = cmp.Or(err, checkReadSize(sel.Targets[i], len(rows.Rows)), locks.Add(sel.Targets[i].Table, rows))
	}
	return err
}

func checkReadSize(t plan.Target, rows int) error {
	if rows <= maxReadRows {
		return nil
	}
	return sqlparse.Refuse(fmt.Sprintf("a query of more than %d rows of table %s", maxReadRows, t.Table.Name), "narrow its WHERE")
}
