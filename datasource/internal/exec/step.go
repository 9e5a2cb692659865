package exec

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// step is one attempt at one statement. The strategies are functions of it.
type step struct {
	plan.Plan
	request Request
	// reads is how the rows of an unprotected statement are fetched.
	reads Fetch

	tx      *Tx
	journal *journal
	session *session
	dialect dialect.Dialect
	caps    dialect.Capabilities
	rows    rowread.Reader

	// names are the tables that were looked up, and refusedByCache means that a refusal rests on what is cached of them.
	names          []plan.Name
	refusedByCache bool
	// changed means that the application's statement has run. Any error from then on leaves changes without images.
	changed bool
	// expectsMiss means that it is a threshold update that has reserved its rows only in shared mode.
	expectsMiss bool
	// unreserved names the rows that it reserves while it runs.
	unreserved lockKey
	// lockedByRead names the rows of a locking read.
	lockedByRead lockKey
	// written is what the server has counted for it, if countsWrites.
	written      dialect.Writes
	countsWrites bool
	// foreseen are the only rows that a guarded upsert can change. It is nil for other statements.
	foreseen *conflicts
	// began is when it went to the database.
	began time.Time
	// met has the keys of existing rows that it names, as far as they have been read.
	met image.Image
	// lockedRows are those of each target that a locking read has found.
	lockedRows []image.Image
	// selections are its SELECTs under LockReads.
	selections []*selection
	// lateRows and hasSavepoint are set by expectLateRows.
	lateRows, hasSavepoint bool
}

// strategy runs a statement, and records what it has changed.
type strategy func(context.Context, *step) (Result, error)

func newStep(t *Tx, r Request, args []any, reads Fetch) *step {
	c := t.conn
	t.guard = cascadeGuard{tables: t.guard.tables[:0]}
	return &step{
		Plan:    plan.Plan{Input: plan.Input{Dialect: c.dialect, Statement: r.Parsed, Args: args, LocksOnly: t.scope.LocksOnly}},
		request: r, reads: reads, tx: t, journal: &t.journal, session: &c.session, dialect: c.dialect, caps: c.caps,
		rows: rowread.Reader{Dialect: c.dialect, Session: imageSession{&c.session}}, began: time.Now(),
	}
}

// execute plans the statement, queues for its rows, and runs its strategy, which records what it has changed.
func (s *step) execute(ctx context.Context) (result Result, err error) {
	s.journal.recent = nil
	if s.request.locksRead {
		if result, err = lockRead(ctx, s); err != nil || !plan.Writes(s.Statement) {
			return result, s.tx.conn.explainRead(err)
		}
	}
	if err := s.makePlan(ctx); err != nil {
		return result, err
	}
	if t := s.tx; t.readCatalog && t.restartable() && !t.single { // the snapshot must not precede the wait for rows
		t.readCatalog = false
		if err := t.restart(func() error { return nil }); err != nil {
			return result, err
		}
	}
	s.journal.debits, _ = s.Debit()
	s.journal.shares = s.journal.debits && s.mayShare(ctx)
	writes := s.Strategy != plan.Direct && plan.Writes(s.Statement)
	if writes && s.Strategy != plan.CheckThenRun {
		if err := s.prepareUndo(ctx); err != nil {
			return result, err
		}
	}
	if writes || s.Strategy == plan.Direct { // a locking read depends on little but the key, and changes nothing
		for _, target := range s.Targets {
			s.verify(target)
		}
	}
	if err := s.tx.locker.queueBefore(ctx, s); err != nil {
		return result, err
	}
	s.began = time.Now()
	switch {
	case s.unreserved.text != "":
		result, err = s.tx.locker.speculate(ctx, s, s.unreserved, guardedWrite)
	case writes && !s.LocksOnly:
		result, err = guardedWrite(ctx, s)
	default:
		result, err = s.runStrategy(ctx)
	}
	if err == nil && s.expectsMiss {
		err = s.tx.locker.queueIfMatched(ctx, s)
	}
	if err == nil && writes && s.touchesRows() && s.tx.locker.triesFirst() {
		keys := s.journal.lockKey()
		if err = s.tx.locker.tryReserve(ctx, keys); err == nil {
			err = s.tx.locker.confirmTurn(ctx, keys)
		}
	}
	return result, err
}

// guardedWrite runs the strategy of a write, with the checks for triggers and for unknown foreign keys.
func guardedWrite(ctx context.Context, s *step) (Result, error) {
	result, err := guardTriggers(ctx, s)
	if err == nil {
		err = s.tx.guard.check(ctx, s.tx.conn)
	}
	return result, err
}

func (s *step) makePlan(ctx context.Context) (err error) {
	if s.Relations, err = s.resolve(ctx); err == nil {
		s.Plan, err = plan.New(s.Input)
		s.refusedByCache = err != nil
	}
	return err
}

// touchesRows reports whether the statement changes or locks rows that exist already.
func (s *step) touchesRows() bool {
	return s.Strategy != plan.Direct && (s.Statement.Kind != sqlparse.Insert || s.Statement.Conflict != 0 || s.Statement.Wrapped != nil)
}

func (s *step) runStrategy(ctx context.Context) (Result, error) {
	if result, err := inOneTrip(ctx, s); !errors.Is(err, errStepwise) {
		return result, err
	}
	switch s.Strategy {
	case plan.Direct:
		return direct(ctx, s)
	case plan.LockReturning, plan.LockThenSelect:
		return lockingRead(ctx, s)
	case plan.Images, plan.ImagesByKeys:
		return rematch(ctx, s, betweenImages)
	case plan.MultiTable:
		return multiTable(ctx, s)
	case plan.Returning, plan.ImageReturning, plan.PipelinedImage:
		return rematch(ctx, s, returning)
	case plan.WritableCTE:
		return writableCTE(ctx, s)
	case plan.InsertByKeys:
		return insertByKeys(ctx, s)
	case plan.InsertByRange:
		return insertByRange(ctx, s)
	case plan.InsertReturning:
		return insertReturning(ctx, s)
	case plan.KeylessReturning:
		return keylessReturning(ctx, s)
	case plan.KeylessPredicted:
		return keylessPredicted(ctx, s)
	case plan.SelectValues:
		return selectValues(ctx, s)
	case plan.CheckThenRun:
		return checkThenRun(ctx, s)
	case plan.Upsert:
		return guardUpsert(ctx, s, upsert)
	case plan.UpsertReturning:
		if s.caps.ReturnsImages {
			return rematch(ctx, s, upsertReturning)
		}
		return guardUpsert(ctx, s, upsertReturning)
	case plan.EvaluateKeys, plan.SelectRows, plan.AskZero:
		if err := refine(ctx, s); err != nil {
			return Result{}, err
		}
		return s.runStrategy(ctx)
	}
	return Result{}, fmt.Errorf("the executor lacks the strategy %q", s.Strategy)
}

func direct(ctx context.Context, s *step) (Result, error) {
	result, err := s.session.run(ctx, s.request.command(s.reads))
	if s.caps.LateErrors {
		result.OnError = func(err error) { s.tx.fail(err, false) }
	}
	return result, err
}

// prepareUndo sees to it that phase two will find the undo record and the rows.
func (s *step) prepareUndo(ctx context.Context) error {
	err := s.journal.source.UndoLog.CheckPrivileges(ctx, catalog{s.tx.conn})
	s.journal.path, s.journal.settings, s.journal.targets = s.tx.conn.state.path, nil, s.Targets
	for _, t := range s.Targets {
		if err == nil {
			err = s.readSettings(ctx, t.Table)
		}
	}
	return err
}

// readSettings notes the settings that the undo of a change of the table will need.
func (s *step) readSettings(ctx context.Context, table *schema.Table) (err error) {
	if len(table.Settings) == 0 {
		return nil
	}
	if s.journal.settings == nil {
		s.journal.settings = map[uint32]map[string]string{}
	}
	s.journal.settings[table.OID], err = s.dialect.(dialect.SessionSwitcher).TableSettings(ctx, s.session, table)
	return err
}

func (s *step) returner() dialect.ImageReturner { return s.dialect.(dialect.ImageReturner) }
func (s *step) keyFinder() dialect.KeyFinder    { return s.dialect.(dialect.KeyFinder) }

// outcome is the result of the application's statement, with its number of affected rows.
type outcome struct {
	Result
	count int
}

func (s *step) send(ctx context.Context, cmd Command) (outcome, error) {
	if s.needsGuard() {
		return sendGuarded(ctx, s, cmd)
	}
	return s.sendAsIs(ctx, cmd)
}

func (s *step) sendAsIs(ctx context.Context, cmd Command) (outcome, error) {
	var result Result
	written, err := s.counting(ctx, func() (err error) {
		if plan.Writes(s.Statement) {
			s.session.writes++
		}
		result, err = s.session.run(ctx, cmd)
		return err
	})
	if s.written = s.written.Plus(1, written); err != nil {
		return outcome{}, err
	}
	if s.changed = plan.Writes(s.Statement); s.changed && !s.Statement.Returns {
		result.Rows = nil
	}
	count, err := result.RowsAffected()
	if err != nil {
		return outcome{}, fmt.Errorf("table %s: count the rows changed: %w", s.Statement.Table, err)
	}
	return outcome{result, int(count)}, nil
}

// run sends the statement as the application wrote it.
func (s *step) run(ctx context.Context) (outcome, error) {
	return s.send(ctx, s.request.command(Buffer))
}

// runRebuilt sends another statement in its place.
func (s *step) runRebuilt(ctx context.Context, b *plan.Builder) (outcome, error) {
	return s.send(ctx, Command{Statement: b.Statement, Rebuilt: true, Fetch: s.request.command(Buffer).Fetch})
}

// extended is the statement with n further result columns.
func (s *step) extended(list string, n int) Command {
	text := s.Statement.Head + list + s.Statement.Tail
	return Command{Statement: dialect.Statement{SQL: text, Args: s.request.Args}, Fetch: Buffer, Extra: n}
}

// phantomLevel names the isolation level if others can insert rows that a locking read has not found.
func (s *step) phantomLevel(ctx context.Context) (string, error) {
	if s.foreseen != nil { // the statement would not touch them
		return "", nil
	}
	return s.dialect.PhantomLevel(ctx, s.session, s.tx.options.Isolation)
}

// refusePhantoms refuses what is safe only without them.
func (s *step) refusePhantoms(ctx context.Context, what, remedy string) error {
	level, err := s.phantomLevel(ctx)
	if err != nil || level == "" {
		return err
	}
	return sqlparse.Refuse(what+" under "+level, remedy)
}
