package tm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// DefaultTimeout is the time-out of a transaction that names none.
const DefaultTimeout = 60 * time.Second

// rollbackWait bounds how long a rollback request may outlive the caller's context. After that, the coordinator's
// time-out rolls back.
const rollbackWait = 10 * time.Second

// Coordinator is a transaction manager's interface to the transaction coordinator. client implements it over the
// wire.
//
// Each method waits for a coordinator as long as ctx allows and retries the request itself where that is safe. Errors
// are or wrap *Unavailable, ErrRefused, ErrNotFound.
type Coordinator interface {
	// Begin starts a transaction that the coordinator rolls back by itself
	// after timeout, and returns its XID.
	Begin(ctx context.Context, name string, timeout time.Duration) (string, error)
	// Commit asks for commit and returns the status that this led to. StatusFinished says that the transaction is unknown and
	// was not committed. If it may have been, by an earlier request, and forgotten since, the error wraps ErrNotFound.
	Commit(ctx context.Context, xid string) (protocol.GlobalStatus, error)
	// Rollback asks for rollback and returns the status that this led to.
	Rollback(ctx context.Context, xid string) (protocol.GlobalStatus, error)
	// Status returns the transaction's status; StatusFinished when it is unknown.
	Status(ctx context.Context, xid string) (protocol.GlobalStatus, error)
}

// ConflictTeller is implemented by Coordinators that report the participants' lock conflicts.
type ConflictTeller interface {
	// RollbackTelling is Coordinator.Rollback. conflict wraps ErrLockConflict if the last row that a
	// participant wanted was locked by another transaction.
	RollbackTelling(ctx context.Context, xid string) (status protocol.GlobalStatus, conflict, err error)
}

// Manager begins and decides global transactions. It is safe for concurrent use.
type Manager struct {
	coordinator Coordinator
	cfg         Config
	log         *slog.Logger
	degrade     *degrade
	timeout     atomic.Int64 // of transactions that name none, a time.Duration
	unused      sync.Once    // the log tells of a transaction in which nothing took part
	waited      sync.Once    // warns of a commit that had to wait for a goroutine
	nestedRules sync.Once    // warns of a Nested part whose rules spared an error
	open        *txSet
	shutdown    atomic.Pointer[error] // the cause that Shutdown was given
}

// New returns a Manager on c with the default Config. Most programs use client.Client.TM instead.
func New(c Coordinator) *Manager { return NewManager(c, Config{}) }

// NewManager returns a Manager on c.
func NewManager(c Coordinator, cfg Config) *Manager {
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	m := &Manager{coordinator: c, cfg: cfg, log: cfg.Logger, degrade: newDegrade(cfg.DegradeCheck, cfg.Logger)}
	m.open = &txSet{txs: make(map[*Tx]struct{})}
	m.SetTimeout(cfg.Timeout)
	return m
}

// SetTimeout changes Config.Timeout for the transactions that begin from now on.
func (m *Manager) SetTimeout(d time.Duration) { m.timeout.Store(int64(cmp.Or(d, DefaultTimeout))) }

// Options describe a transaction.
type Options struct {
	// Name appears in the coordinator's console and logs. Empty is
	// "default", as in Java.
	Name string
	// Timeout is the time after which the coordinator rolls the transaction back
	// by itself. Zero means Config.Timeout; it is rounded up to a millisecond.
	Timeout time.Duration
	// Propagation says what Run does inside another transaction.
	Propagation Propagation
	// RollbackFor, when not empty, names the errors of Run's function that roll back: all others commit.
	// NoRollbackFor names errors that commit. An error that both match rolls back, and so do panics and time-outs.
	// Run returns the function's error in any case. (In Java, a transaction that has noRollbackFor alone commits on
	// every exception; here the others roll back.)
	RollbackFor, NoRollbackFor []ErrorRule
	// Hooks are called for this transaction, after those of the Manager.
	Hooks []Hook
	// Retries is how often Run may call its function again, each time in a new transaction with a new Timeout. It does
	// so only after every branch is rolled back (but see Config.IgnoreUnfinishedRollback) and every function of Go has
	// returned, for which it waits up to Timeout, and never in a transaction that it joined. Whatever the function does
	// outside of the transaction is repeated.
	Retries int
	// RetryFor names the errors that are retried. Empty means ErrLockConflict and ErrMismatch.
	RetryFor []ErrorRule
	// RetryDelay is the mean pause before the first retry; it doubles up to six times. Zero means 20 ms.
	RetryDelay time.Duration
	// BusinessKey says what the transaction is about, such as an order number. Operators see it and search by it. It
	// is UTF-8 of at most 256 bytes and need not be unique. A Run that joins a transaction ignores it.
	BusinessKey string
}

// Tx is a global transaction that this process began and decides. Run needs no
// Tx; it is for programs whose transactions do not fit into a function.
type Tx struct {
	manager *Manager
	name    string
	key     string
	xid     string
	timeout time.Duration
	// started lies before the coordinator's own start, so that a deadline seen
	// here is never later than the coordinator's.
	started      time.Time
	rollbackOnly atomic.Pointer[error]
	// commitSent: a commit request may have been executed, so only the coordinator knows the outcome.
	commitSent atomic.Bool
	// commitStatus is the answer to the last commit request, if that has succeeded.
	commitStatus atomic.Pointer[protocol.GlobalStatus]
	// aborted: the coordinator has confirmed that the transaction rolls back.
	aborted atomic.Bool
	// undoing: at that time some branches had not been rolled back yet.
	undoing atomic.Bool
	// notified: the hooks know the decision. completed: they and the guard know of the end.
	notified, completed atomic.Bool
	exit                func(error) // the guard's
	// conflict is the lock that a participant did not get, as the answer to the rollback says.
	conflict error
	// slow: the function of Run failed because something in it did not answer in time.
	slow bool
	// work is what this process has under way in the transaction.
	work *inflight.Scope
	// running: a Run or a Commit is in progress, which will end the transaction.
	running atomic.Bool
	// ended is closed by untrack.
	ended chan struct{}

	mu    sync.Mutex
	hooks []Hook
	// decided: it is too late to prevent the commit, or the transaction has ended.
	decided bool
	// expiry untracks a Tx that its owner abandons.
	expiry *time.Timer
}

// Begin starts a global transaction, whatever ctx carries. Whoever gets the Tx
// must Commit or Rollback it. A failed Begin leaves nothing behind that a
// time-out would not end, so it may be retried.
func (m *Manager) Begin(ctx context.Context, opts Options) (*Tx, error) {
	t, err := m.beginCapped(ctx, opts, math.MaxInt64, false)
	if err != nil {
		return nil, err
	}
	t.running.Store(false)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expiry = time.AfterFunc(time.Until(t.deadline()), t.untrack)
	return t, nil
}

// beginCapped is Begin with an upper limit on the time-out, for a transaction that nobody can commit later.
func (m *Manager) beginCapped(ctx context.Context, opts Options, longest time.Duration, keepAlive bool) (*Tx, error) {
	timeout := opts.Timeout
	if timeout == 0 {
		timeout = time.Duration(m.timeout.Load())
	}
	if timeout < 0 || timeout.Milliseconds() >= math.MaxInt32 {
		return nil, fmt.Errorf("begin global transaction %q: time-out %v: want more than 0 and less than %v",
			opts.Name, timeout, math.MaxInt32*time.Millisecond)
	}
	if key := opts.BusinessKey; len(key) > protocol.MaxBusinessKey || !utf8.ValidString(key) {
		return nil, fmt.Errorf("begin global transaction %q: business key %.40q of %d bytes: want UTF-8 of at most %d bytes",
			opts.Name, key, len(key), protocol.MaxBusinessKey)
	}
	timeout = (min(timeout, longest) + time.Millisecond - 1).Truncate(time.Millisecond)
	t := &Tx{
		manager: m, name: opts.Name, key: opts.BusinessKey, timeout: timeout,
		exit: func(error) {}, hooks: slices.Concat(m.cfg.Hooks, opts.Hooks),
	}
	if err := m.begin(ctx, t, keepAlive); err != nil {
		err = fmt.Errorf("begin global transaction %q: %w", opts.Name, err)
		m.failed(ctx, BeginFailed, t.info(), err)
		t.complete(ctx, err)
		return nil, err
	}
	return t, nil
}

func (m *Manager) begin(ctx context.Context, t *Tx, keepAlive bool) error {
	if err := m.refusal(ctx); err != nil {
		return err
	}
	if m.cfg.Guard != nil {
		exit, err := m.cfg.Guard.Enter(ctx, t.name)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrProtected, err)
		}
		t.exit = exit
	}
	m.notify(t.hooks, "before begin", func(h Hook) func() { return bind(ctx, h.BeforeBegin, t.info()) })
	t.started, t.ended = time.Now(), make(chan struct{})
	check := txlabel.Check{Commit: ext.Commit{Checked: m.cfg.Checked}}
	if keepAlive {
		check.KeepAliveUntil = t.ended
	}
	x, err := m.coordinator.Begin(check.With(txlabel.Key.With(ctx, t.key)), t.name, t.timeout)
	m.degrade.record(ctx, err)
	if err != nil {
		return err
	}
	t.xid, t.work = x, inflight.OpenChecked(x, m.cfg.Checked)
	if m.cfg.IgnoreRunningCalls {
		t.work.IgnoreCalls()
	}
	t.running.Store(true)
	m.open.add(t)
	err = m.refusal(ctx) // Shutdown may have begun meanwhile, and not have seen the transaction
	if check.Checked && !check.Compared {
		err = errCannotCheck
	}
	if err != nil {
		defer t.end()
		grace, cancel := context.WithTimeout(ctx, abortWait)
		defer cancel()
		_, _ = m.coordinator.Rollback(m.withCause(grace, err), x) // it is empty, so nothing is lost if it times out instead
		return err
	}
	m.notify(t.hooks, "after begin", func(h Hook) func() { return bind(ctx, h.AfterBegin, t.info()) })
	return nil
}

// Status returns the coordinator's status of transaction x. StatusFinished means that the coordinator does not know
// it, or no longer.
func (m *Manager) Status(ctx context.Context, x string) (protocol.GlobalStatus, error) {
	status, err := m.coordinator.Status(ctx, x)
	if err != nil {
		return status, fmt.Errorf("status of %s: %w", x, err)
	}
	return status, nil
}

// XID returns the transaction's identity.
func (t *Tx) XID() string { return t.xid }

type txKey struct{}

// Bind returns a context for work inside the transaction. It carries the XID
// and ends with the transaction's time-out; its cause is then ErrTimedOut.
// cancel releases its timer and does not touch the transaction.
func (t *Tx) Bind(ctx context.Context) (bound context.Context, cancel context.CancelFunc) {
	ctx, cancel = context.WithDeadlineCause(ctx, t.deadline(), ErrTimedOut)
	return t.within(ctx), cancel // in this order, or package connwait would not see the calls of Done
}

func (t *Tx) deadline() time.Time { return t.started.Add(t.timeout) }

// launcher returns the Tx that ctx was bound by, or nil when ctx carries no
// transaction or one that began elsewhere.
func launcher(ctx context.Context) *Tx {
	t, _ := ctx.Value(txKey{}).(*Tx)
	if t == nil || t.xid != xid.FromContext(ctx) {
		return nil
	}
	return t
}

// SetRollbackOnly prevents the commit of the transaction that ctx carries: its Commit rolls back and returns an error
// that wraps ErrRollbackOnly and cause. It returns false, and has no effect, when this process did not begin that
// transaction, when its commit has been requested, and when it has ended.
func SetRollbackOnly(ctx context.Context, cause error) bool {
	t := launcher(ctx)
	return t != nil && t.setRollbackOnly(cause)
}

func (t *Tx) setRollbackOnly(cause error) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.decided {
		t.rollbackOnly.CompareAndSwap(nil, &cause)
	}
	return !t.decided
}

// Commit commits the transaction; nil means that the coordinator has decided so, though branches may still be
// carrying it out. It rolls back instead, and returns why, when the time-out has passed (ErrTimedOut), when a
// participant prevented the commit (ErrRollbackOnly) or when ctx has ended. Other errors are an *Outcome or those of
// Coordinator; they wrap ErrOutcomeUnknown unless the request certainly was not carried out, in which case the
// time-out rolls back. Commit is safe to retry: once a request may have been carried out, it only asks how the
// transaction ends.
//
// Commit first waits for work that other goroutines have under way, as Run does.
func (t *Tx) Commit(ctx context.Context) error {
	t.running.Store(true)
	defer t.running.Store(false)
	done := t.work.Decide(ctx)
	defer done()
	err := t.commit(ctx, t.requestCommit)
	t.complete(ctx, err) // first, or a cancelled task that rolls back would run the hooks with its context
	if t.hasEnded() {
		t.stopTasks(ctx)
	}
	return err
}

// commit is Commit without the completion hooks. request asks the coordinator.
func (t *Tx) commit(ctx context.Context, request func(context.Context) error) error {
	if !t.commitSent.Load() {
		if err := t.prepare(ctx); err != nil {
			err = errors.Join(err, t.rollback(ctx, err))
			if errors.Is(err, inflight.ErrTask) && !errors.Is(err, ErrLockConflict) { // as for the error of Run's function
				err = errors.Join(err, t.conflict)
			}
			t.committed(ctx, err)
			return err
		}
	}
	err := request(ctx)
	if outcome, ok := errors.AsType[*Outcome](err); ok {
		t.aborted.Store(errors.Is(outcome, ErrRolledBack))
		t.undoing.Store(rollbackInProgress(outcome.Status))
	}
	if !t.commitSent.Load() && errors.Is(err, ErrUnavailable) {
		t.unprepare()
	} else {
		t.end()
	}
	t.committed(ctx, err)
	return err
}

func (t *Tx) requestCommit(ctx context.Context) error {
	t.commitStatus.Store(nil)
	check := t.newCheck()
	status, err := t.manager.coordinator.Commit(check.With(ctx), t.xid)
	t.manager.degrade.record(ctx, err)
	switch unknown := err == nil && status == protocol.StatusFinished; {
	case unknown && !t.commitSent.Load():
		return commitOutcome(t.xid, status)
	case unknown || errors.Is(err, ErrNotFound):
		t.commitSent.Store(true)
		return forgotten(t.xid)
	case err == nil:
		t.commitSent.Store(true)
		outcome := commitOutcome(t.xid, status)
		if outcome == nil {
			t.commitStatus.Store(new(status))
		}
		return t.applyVerdict(ctx, check, outcome)
	}
	if !certainlyNotCommitted(err) {
		t.commitSent.Store(true)
	}
	if t.commitSent.Load() {
		err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return fmt.Errorf("commit of %s: %w", t.xid, err)
}

// requestLastCommit is requestCommit for Run, whose caller cannot ask again. If ctx ends the request, it still ends the
// transaction, whose rows would otherwise stay locked until the time-out.
func (t *Tx) requestLastCommit(ctx context.Context) error {
	err := t.requestCommit(ctx)
	switch {
	case err == nil, ctx.Err() == nil, errors.As(err, new(*Outcome)):
		return err
	case !t.commitSent.Load():
		return errors.Join(err, t.rollback(ctx, err))
	case time.Until(t.deadline()) <= rollbackWait: // as after a deadline of ctx: the time-out is just as quick
		return err
	}
	// The request may still arrive, so it is repeated: not every coordinator orders a commit and a rollback that race.
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	var again error
	switch status, failed := t.manager.coordinator.Status(ctx, t.xid); { // unlike a commit, it does not wait for phase two
	case failed != nil, status == protocol.StatusFinished:
		return err
	case status == protocol.StatusBegin:
		again = t.requestCommit(ctx)
	default:
		again = commitOutcome(t.xid, status)
	}
	if errors.Is(again, ErrOutcomeUnknown) {
		return err
	}
	return again
}

// certainlyNotCommitted reads the error of a commit request.
func certainlyNotCommitted(err error) bool {
	var lost *Unavailable
	if errors.As(err, &lost) {
		return lost.SafeToRetry
	}
	return errors.Is(err, ErrTimedOut)
}

// whyEnded returns the error of ctx with its cause, or nil.
func whyEnded(ctx context.Context) error {
	err := ctx.Err()
	if cause := context.Cause(ctx); err != nil && cause != err {
		return fmt.Errorf("%w: %w", err, cause)
	}
	return err
}

func (t *Tx) expired() bool { return time.Since(t.started) >= t.timeout }

// Rollback rolls the transaction back. It does so even when ctx has ended, and takes at most 10 s after that. An
// error is an *Outcome or one of Coordinator's; a coordinator that did not receive the request rolls back when the
// time-out passes. Rollback is safe to retry.
//
// It is also safe to defer: after a Commit that has succeeded, it does nothing and returns ErrCommitted. After one
// whose outcome is unknown it may come too late: the error then wraps ErrHeuristic, or ErrOutcomeUnknown if the
// coordinator has forgotten the transaction.
//
// To record why with the coordinator, call SetRollbackOnly first.
func (t *Tx) Rollback(ctx context.Context) error {
	if status := t.commitStatus.Load(); status != nil {
		return &Outcome{XID: t.xid, Asked: "rollback", Status: *status, kinds: []error{ErrCommitted, ErrHeuristic}}
	}
	var cause error
	if marked := t.rollbackOnly.Load(); marked != nil {
		cause = *marked
	}
	done := t.work.Decide(ctx)
	defer done()
	err := t.rollback(ctx, cause)
	t.complete(ctx, err) // first, as in Commit
	t.stopTasks(ctx)
	return err
}

// rollback is Rollback without the completion hooks.
func (t *Tx) rollback(ctx context.Context, cause error) error {
	t.work.Fail(ErrRolledBack)
	t.beforeRollback(ctx)
	if t.slow || t.expired() || gaveUp(ctx, t.started) {
		ctx = context.WithValue(ctx, slowKey{}, true)
	}
	status, conflict, err := rollback(t.manager.withCause(ctx, cause), t.manager.coordinator, t.xid, t.commitSent.Load())
	t.conflict = conflict
	t.aborted.Store(err == nil)
	t.undoing.Store(rollbackInProgress(status))
	t.end()
	t.rolledBack(ctx, status, err)
	return err
}

// withCause returns the context for a rollback request. cause may be nil.
func (m *Manager) withCause(ctx context.Context, cause error) context.Context {
	var text string
	switch {
	case cause == nil:
	case m.cfg.RollbackCause != nil:
		m.callHook("rollback cause", func() { text = m.cfg.RollbackCause(cause) })
	default:
		text = fmt.Sprint(cause) // survives an Error method that panics, as that of a nil pointer may
	}
	return txlabel.Cause.With(ctx, text)
}

type slowKey struct{}

// TookTooLong reports, in Coordinator.Rollback, whether the cause is slowness: the transaction timed out, its caller
// stopped waiting, or a call in it did. The coordinator shows such rollbacks to its operator.
func TookTooLong(ctx context.Context) bool { return ctx.Value(slowKey{}) != nil }

// minSlowCancel is the age from which a cancelled transaction counts as too slow for its caller. Earlier
// cancellations have other reasons.
const minSlowCancel = time.Second

// gaveUp reports whether the caller of a transaction did not wait for its end.
func gaveUp(ctx context.Context, started time.Time) bool {
	return errors.Is(ctx.Err(), context.DeadlineExceeded) || ctx.Err() != nil && time.Since(started) >= minSlowCancel
}

// isSlow reports whether an error says that something did not answer in time. Whoever waits for a row lock is counted
// elsewhere.
func isSlow(err error) bool {
	var late interface{ Timeout() bool }
	return (errors.Is(err, context.DeadlineExceeded) || errors.As(err, &late) && late.Timeout()) && !errors.Is(err, ErrLockConflict)
}

// rollback rolls x back; asked is Tx.commitSent.
func rollback(ctx context.Context, c Coordinator, x string, asked bool) (status protocol.GlobalStatus, conflict, err error) {
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	if teller, ok := c.(ConflictTeller); ok {
		status, conflict, err = teller.RollbackTelling(ctx, x)
	} else {
		status, err = c.Rollback(ctx, x)
	}
	if err != nil {
		return status, nil, fmt.Errorf("rollback of %s: %w", x, err)
	}
	return status, conflict, rollbackOutcome(x, status, asked)
}

// withGracePeriod returns a context that ends rollbackWait after ctx, or rollbackWait from now if ctx has ended.
func withGracePeriod(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() != nil { // the coordinator's client divides a time that it knows
		return context.WithTimeout(context.WithoutCancel(ctx), rollbackWait)
	}
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		timer := time.NewTimer(rollbackWait)
		defer timer.Stop()
		select {
		case <-timer.C:
			cancel()
		case <-longer.Done():
		}
	})
	return longer, func() { stop(); cancel() }
}
