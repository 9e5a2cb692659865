package xa

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/txstack"
)

// The statements with which a part is undone alone.
const (
	setSavepoint      = "SAVEPOINT qiao_part"
	releaseSavepoint  = "RELEASE SAVEPOINT qiao_part"
	rollBackSavepoint = "ROLLBACK TO SAVEPOINT qiao_part"
)

var errLeftOpen = fmt.Errorf("%w: it was still open when its function or handler returned", ErrMustRollBack)

// part is one local transaction or autocommit statement in a shared branch. The first part begins the branch, and is
// undone by rolling the branch back. A later part is nested: it begins with a savepoint, so that its failure keeps the
// work of the earlier parts.
type part struct {
	share *share
	// explicit is true for a local transaction, and owner is then the goroutine that began it.
	explicit bool
	owner    *txstack.Owner
	// released is closed when the part gives up the turn.
	released chan struct{}
	// idleSince is when the part's last statement ended. It is nil while a statement runs.
	idleSince atomic.Pointer[time.Time]

	// mu guards the fields below, because the end of the function may undo the part.
	mu sync.Mutex
	// tx is the branch.
	tx               *localTx
	nested, readOnly bool
	began            time.Time
	// before is the branch's record of its statements when the part began.
	before record
	// needsBranch is set once a statement may have changed or locked rows.
	needsBranch bool
	// mayHaveFailed is set if the database may have aborted the transaction.
	mayHaveFailed bool
	// failure, if set, is the error of further statements and of the commit.
	failure error
	ended   bool
}

func (p *part) markIdle() { p.idleSince.Store(new(time.Now())) }

func (p *part) idleTime() time.Duration {
	if since := p.idleSince.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

// begin starts the part for connection c. began is false after an error, or if the work must run outside of the shared
// branch. If a write cannot join the open branch, begin prepares that branch and starts another.
func (p *part) begin(ctx context.Context, c *conn, xid string, opts driver.TxOptions, first *statement) (began bool, err error) {
	s := p.share
	if closed, lost := s.state(); closed || lost != nil {
		return false, lost
	}
	p.began = time.Now()
	p.readOnly = opts.ReadOnly
	if t := s.open.Load(); t != nil {
		hasOtherState := c.hasState && c.session != t.conn.session
		if !hasOtherState && t.isolatesAs(ctx, opts.Isolation) {
			c.replaceable = c.replaceable && c.session != t.conn.session
			err := p.nest(ctx, t)
			return err == nil, err
		}
	}
	if opts.ReadOnly {
		return false, nil
	}
	if err := s.finishBranch(ctx); err != nil {
		return false, err
	}
	host, err := c.lendSession(ctx, s)
	if err != nil {
		return false, err
	}
	t, err := host.beginBranch(ctx, xid, opts, first)
	if err != nil {
		host.returnSession()
		return false, err
	}
	t.branch.share.Store(s)
	p.tx = t
	p.needsBranch = opts.Isolation != 0 // a serializable query takes locks
	return true, nil
}

// isolatesAs reports whether the branch has at least the given isolation level.
func (t *localTx) isolatesAs(ctx context.Context, level driver.IsolationLevel) bool {
	if level != 0 && t.opts.Isolation == 0 {
		t.conn.mu.Lock()
		defer t.conn.mu.Unlock()
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		if t.checkAborted(ctx) == nil {
			t.opts.Isolation = sessionIsolation(ctx, t.conn.session, t.conn.res.cfg.Dialect)
		}
	}
	return level <= t.opts.Isolation && sql.IsolationLevel(level) != sql.LevelSnapshot
}

// sessionIsolation returns the isolation level of a transaction that has not chosen one, or 0 if it is unknown.
func sessionIsolation(ctx context.Context, s querier, d schema.Dialect) driver.IsolationLevel {
	query := "SHOW transaction_isolation"
	if d == schema.MySQL {
		query = "SHOW VARIABLES WHERE variable_name IN ('transaction_isolation', 'tx_isolation')"
	}
	rows, err := s.query(ctx, query)
	if err != nil || len(rows) == 0 {
		return 0
	}
	return driver.IsolationLevel(isolationLevels[text(rows[0][len(rows[0])-1])])
}

// isolationLevels has the spellings of PostgreSQL and of MySQL.
var isolationLevels = map[string]sql.IsolationLevel{
	"read committed": sql.LevelReadCommitted, "READ-COMMITTED": sql.LevelReadCommitted,
	"repeatable read": sql.LevelRepeatableRead, "REPEATABLE-READ": sql.LevelRepeatableRead,
	"serializable": sql.LevelSerializable, "SERIALIZABLE": sql.LevelSerializable,
}

// nest starts the part behind the earlier parts of branch t.
func (p *part) nest(ctx context.Context, t *localTx) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	guard, err := t.conn.res.newATGuard(ctx, t.xid)
	if err != nil {
		return err
	}
	p.tx, p.nested, p.before = t, true, t.record
	statement := setSavepoint
	if t.hasSavepoint && t.conn.res.cfg.Dialect == schema.PostgreSQL { // MySQL replaces a savepoint of the same name.
		statement = releaseSavepoint + "; " + setSavepoint
	}
	if err := t.control(ctx, statement); err != nil {
		return p.loseBranch(ctx, err)
	}
	t.hasSavepoint = true
	t.guard = guard.continuing(t.checkedBy)
	return nil
}

// control runs an internal statement. The caller's context cannot interrupt it, which would close the session.
func (t *localTx) control(ctx context.Context, statement string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), t.conn.res.cfg.BranchTimeout+cleanupTimeout)
	defer cancel()
	t.conn.mu.Lock()
	defer t.conn.mu.Unlock()
	if err := t.checkAborted(ctx); err != nil {
		return err
	}
	if err := t.start(ctx); err != nil {
		return err
	}
	return t.conn.session.exec(ctx, statement)
}

// loseBranch rolls back a branch whose earlier parts cannot be kept, and returns the error for the application.
func (p *part) loseBranch(ctx context.Context, cause error) error {
	_ = p.share.lose(fmt.Errorf("the XA branch was rolled back, with the earlier statements of its function or handler: %w", wrap.NotRepeatable(cause)))
	return p.share.finishBranch(ctx)
}

// run runs one statement of the part.
func (p *part) run(ctx context.Context, st *statement, work driverCall) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failure != nil {
		return p.failure
	}
	p.idleSince.Store(nil)
	defer p.markIdle()
	d := p.share.res.cfg.Dialect
	if p.readOnly && p.explicit && sqlparse.Writes(d, st.query) {
		return readOnlyEscapeError("a write")
	}
	p.needsBranch = p.needsBranch || st.knownToWrite || !looksLikeRead(d, 0, st.query) || mayWrite(d, st.query)
	if p.nested {
		err = p.runShielded(ctx, st, work)
	} else {
		err = p.tx.run(ctx, st, work)
	}
	p.mayHaveFailed = p.mayHaveFailed || err != nil || st.result == nil && !p.nested // streamed rows may fail later
	if wrap.MySQLNumber(err) == mysqlDeadlock {                                      // The server has rolled back the whole branch.
		p.failure = fmt.Errorf("%w: %w", ErrMustRollBack, err)
	}
	return err
}

// runShielded runs a statement behind earlier parts. A driver closes its session when the context ends, which would
// lose those parts. So the statement is interrupted from another session instead, if that works in time.
func (p *part) runShielded(ctx context.Context, st *statement, work driverCall) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	interrupted := make(chan struct{})
	keepRunning := context.AfterFunc(ctx, func() {
		defer close(interrupted)
		defer time.AfterFunc(cleanupTimeout, stop).Stop()
		p.tx.interruptWhile(running)
	})
	err := wrap.NotRepeatable(p.tx.run(running, st, work))
	if keepRunning() {
		return err
	}
	stop()
	<-interrupted // keeps a late interrupt from hitting the next statement
	p.failure = fmt.Errorf("%w: %w", ErrMustRollBack, ctx.Err())
	return wrap.Also(ctx.Err(), err)
}

// commit makes the part's work a part of the branch. If it fails, that work has been undone.
func (p *part) commit(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return p.failure
	}
	p.idleSince.Store(nil)
	t, s := p.tx, p.share
	t.op.AbortsWith(nil) // from here on, the end of the context does not imply a rollback
	closed, lost := s.state()
	if !p.nested && cmp.Or(p.failure, lost) == nil && (closed || !p.needsBranch) { // nothing can follow, or needs to
		t.conn.closeStatements()
		err := t.commit(ctx)
		t.conn.returnSession()
		p.end(ctx, err)
		return err
	}
	if err := cmp.Or(p.failure, lost); err != nil {
		return wrap.Also(err, p.undo(ctx, err))
	}
	if err := p.check(ctx); err != nil {
		return wrap.Also(wrap.NotRepeatable(err), p.undo(ctx, err))
	}
	t.checkedBy, t.guard = cmp.Or(t.guard, t.checkedBy), nil
	t.publish()
	t.markLater()
	s.open.Store(t)
	p.end(ctx, nil) // This prepares the branch if the share was closed meanwhile.
	_, lost = s.state()
	return lost
}

// check returns the reason why the part cannot commit, or nil.
func (p *part) check(ctx context.Context) error {
	t := p.tx
	if took := time.Since(p.began); took > t.conn.res.cfg.BranchTimeout {
		return t.timeoutError(took)
	}
	if p.explicit && p.mayHaveFailed && t.conn.res.cfg.Dialect == schema.PostgreSQL {
		if err := t.control(ctx, "SHOW transaction_isolation"); err != nil { // Any statement fails in an aborted transaction.
			return fmt.Errorf("%w: %w", ErrMustRollBack, err)
		}
	}
	t.conn.mu.Lock()
	defer t.conn.mu.Unlock()
	if err := t.checkAborted(ctx); err != nil || t.guard == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), t.conn.res.cfg.BranchTimeout)
	defer cancel()
	return t.guard.check(ctx, t)
}

// rollback undoes the part at the application's request.
func (p *part) rollback(ctx context.Context, cause error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return nil
	}
	p.idleSince.Store(nil)
	return p.undo(ctx, cmp.Or(cause, p.tx.lastErr, errRolledBack))
}

// yield undoes a local transaction that keeps earlier parts from being prepared. It reports whether the turn ends.
func (p *part) yield(ctx context.Context) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.nested && !p.ended {
		_ = p.undo(ctx, errLeftOpen) // the error is stored in the share
	}
	return p.ended
}

// undo rolls the part back and ends it. It returns an error if more than the part was lost.
func (p *part) undo(ctx context.Context, cause error) (err error) {
	t := p.tx
	defer p.end(ctx, cause)
	if !p.nested {
		defer t.conn.returnSession()
		t.lastErr = cause
		return t.rollback(ctx)
	}
	t.guard = nil
	if err := t.control(ctx, rollBackSavepoint); err != nil {
		t.op.Done(cause)
		return p.loseBranch(ctx, cause)
	}
	t.record = p.before
	return nil
}

// end gives up the turn. cause is nil if the part has committed.
func (p *part) end(ctx context.Context, cause error) {
	p.ended = true
	p.failure = cmp.Or(cause, sql.ErrTxDone)
	if t := p.share.open.Load(); t != nil && t == p.tx {
		t.conn.mu.Lock()
		op := t.op
		t.op, t.ctxErr, t.lastErr = nil, nil, nil
		t.conn.mu.Unlock()
		defer op.Done(cause) // A commit that waits for the part must also wait for the prepare in endTurn.
	}
	p.share.endTurn(ctx, p)
}
