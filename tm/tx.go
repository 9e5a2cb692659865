package tm

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// DefaultTimeout is the time-out of a transaction that names none.
const DefaultTimeout = 60 * time.Second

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
	safeguards  preset.Safeguard // of the coordinator's client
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
	if p, ok := c.(preset.Provider); ok {
		m.safeguards = p.Safeguards()
	}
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
	started time.Time
	exit    func(error) // the Guard's
	// work is what this process has under way in the transaction.
	work *inflight.Scope
	origin
	// ended is closed by untrack.
	ended chan struct{}
	// rollbackOnly is the first reason not to commit.
	rollbackOnly atomic.Pointer[error]
	// commitReported is set once the commit has been reported for a mismatch or a hidden error. One report is enough.
	commitReported atomic.Bool
	// running: a Run or a Commit is in progress, which will end the transaction.
	running atomic.Bool
	// notified: the hooks know the decision. completed: they and the Guard know of the end. Either may come first.
	notified, completed atomic.Bool

	mu    sync.Mutex
	state state
	// status is the answer that has confirmed the commit or the rollback.
	status protocol.GlobalStatus
	hooks  []Hook
	// orphaned is the name of the call for which the coordinator has refused the commit.
	orphaned string
	// expiry untracks a Tx that its owner abandons.
	expiry *time.Timer
}

// origin is what Run knows of the transactions that have led to a new one.
type origin struct {
	// earlier are the attempts that Run has made before this one.
	earlier inflight.Attempts
	// inside is the XID of a transaction that is suspended until this one ends, or "".
	inside string
}

// Begin starts a global transaction, whatever ctx carries. Whoever gets the Tx
// must Commit or Rollback it. A failed Begin leaves nothing behind that a
// time-out would not end, so it may be retried.
func (m *Manager) Begin(ctx context.Context, opts Options) (*Tx, error) {
	t, err := m.beginCapped(ctx, opts, math.MaxInt64, false, origin{})
	if err != nil {
		return nil, err
	}
	t.running.Store(false)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expiry = time.AfterFunc(time.Until(t.deadline()), t.expire)
	return t, nil
}

// beginCapped is Begin with an upper limit on the time-out, for a transaction that nobody can commit later.
func (m *Manager) beginCapped(ctx context.Context, opts Options, longest time.Duration, keepAlive bool, from origin) (*Tx, error) {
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
		manager: m, name: opts.Name, key: opts.BusinessKey, timeout: timeout, origin: from,
		exit: func(error) {}, hooks: slices.Concat(m.cfg.Hooks, opts.Hooks),
	}
	if err := m.begin(ctx, t, keepAlive); err != nil {
		err = withPointer(fmt.Errorf("begin global transaction %q: %w", opts.Name, err))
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
	t.started = time.Now()
	t.ended = make(chan struct{})
	check := txlabel.Check{Commit: ext.Commit{Checked: m.cfg.Checked}, RetryOf: t.earlier.LastXID, Inside: t.inside}
	if keepAlive {
		check.KeepAliveUntil = t.ended
	}
	x, err := m.coordinator.Begin(check.With(txlabel.Key.With(ctx, t.key)), t.name, t.timeout)
	m.degrade.record(ctx, err)
	if err != nil {
		return err
	}
	t.xid = x
	t.work = inflight.OpenWith(x, inflight.Settings{
		Checked: m.cfg.Checked, IgnoreCalls: m.cfg.IgnoreRunningCalls, Safeguards: m.safeguards, BusinessKey: t.key, Earlier: t.earlier,
	})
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
	if t.state != active {
		return false
	}
	t.rollbackOnly.CompareAndSwap(nil, &cause)
	return true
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
