package tm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/internal/tracing"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Propagation says what Run does when ctx already carries a global transaction.
type Propagation uint8

// The kinds of propagation. A Run that joins a transaction never decides it;
// that is left to the Run that began it, here or in another process.
const (
	// Required joins the transaction, or begins one. When a joined function
	// fails, its error goes to its caller, who may go on; what the enclosing
	// function returns decides. This is Seata's meaning.
	Required Propagation = iota
	// RequiresNew begins a transaction of its own, which is decided when its
	// function ends, whatever becomes of the enclosing one.
	RequiresNew
	// NotSupported works outside of any transaction: one that ctx carries is
	// suspended while the function runs.
	NotSupported
	// Supports joins the transaction, or works without one.
	Supports
	// Never works without a transaction, and refuses to run inside one
	// (ErrPropagation).
	Never
	// Mandatory joins the transaction, and refuses to run without one
	// (ErrPropagation).
	Mandatory
	// Nested joins like Required, but as a part that must succeed: when its
	// function panics, or fails with an error that rolls back, the enclosing
	// transaction can only be rolled back, even if the caller drops the error. (A part cannot be undone
	// alone: Seata has no savepoints.) In a process that did not begin the transaction, that takes a
	// request to roll back. If that fails or is refused, only the returned error prevents the commit.
	Nested
)

var propagationNames = [...]string{"Required", "RequiresNew", "NotSupported", "Supports", "Never", "Mandatory", "Nested"}

func (p Propagation) String() string {
	if int(p) >= len(propagationNames) {
		return fmt.Sprintf("Propagation(%d)", uint8(p))
	}
	return propagationNames[p]
}

// Run calls fn as a global transaction: it begins one, commits it when fn
// returns nil, and rolls it back when fn returns an error or panics. The panic
// then continues, with its stack. If ctx carries a transaction already,
// opts.Propagation decides; opts.RollbackFor and NoRollbackFor let some errors
// commit.
//
// The context given to fn carries the XID; work done with another context is
// outside of the transaction. It ends when the time-out passes. If ctx ends
// before the commit request has left, Run rolls back. If it is cancelled later, Run
// takes up to 10 s more to complete that request.
//
// Before it commits, Run waits for the writes, tries and unary calls that other
// goroutines have begun in the transaction, but not for reads or streams. If such a
// write or try fails, Run rolls back and returns its error with ErrRollbackOnly.
// It cannot know of work that has not begun, so wait for your goroutines in fn,
// or start them with [Go].
//
// Run returns nil only when the coordinator has decided to commit. When fn
// fails, Run returns fn's error, joined with that of the rollback if it failed
// too; a failed rollback is repeated by the coordinator. It is joined with
// ErrLockConflict if that is what a participant met, in whichever service. Other errors are
// ErrPropagation and those of Manager.Begin and Tx.Commit.
func (m *Manager) Run(ctx context.Context, opts Options, fn func(ctx context.Context) error) error {
	inside := xid.FromContext(ctx)
	outside := func() error {
		ctx, _ := Suspend(ctx)
		return fn(ctx)
	}
	switch opts.Propagation {
	case Required, RequiresNew, Nested:
	case Supports:
		return fn(ctx)
	case NotSupported:
		return outside()
	case Never:
		if inside != "" {
			return fmt.Errorf("run global transaction %q: %w: Never, and the context carries %s", opts.Name, ErrPropagation, inside)
		}
		return fn(ctx)
	case Mandatory:
		if inside == "" {
			return fmt.Errorf("run global transaction %q: %w: Mandatory, and the context carries none", opts.Name, ErrPropagation)
		}
		return fn(ctx)
	default:
		return fmt.Errorf("run global transaction %q: unknown propagation %d", opts.Name, opts.Propagation)
	}
	switch {
	case inside != "" && opts.Propagation == Required:
		return fn(ctx)
	case inside != "" && opts.Propagation == Nested:
		return m.nest(ctx, opts, fn)
	case m.Degraded():
		return outside()
	}
	return m.launchWithRetries(ctx, opts, fn)
}

// afterDeadline is how long after the deadline of Run's context the coordinator rolls back by itself. Run has done so by then, unless
// its process has died, and the rows of the transaction would be locked for the whole time-out.
const afterDeadline = 5 * time.Second

// launch runs fn in a new transaction, which it returns unless the begin failed.
func (m *Manager) launch(ctx context.Context, opts Options, from origin, fn func(ctx context.Context) error) (_ *Tx, err error) {
	ctx, span := tracing.Start(ctx, "global transaction "+opts.Name, "")
	defer func() { tracing.End(span, err) }()
	longest := time.Duration(math.MaxInt64)
	if end, ok := ctx.Deadline(); ok {
		longest = max(time.Until(end.Add(afterDeadline)), afterDeadline)
	}
	tx, err := m.beginCapped(ctx, opts, longest, m.cfg.RollbackIfGone, from)
	if err != nil {
		return nil, err
	}
	tracing.SetXID(span, tx.XID())
	tracing.SetBusinessKey(span, opts.BusinessKey)
	decided := false
	defer func() {
		if !decided { // by a panic of the function or of a rule, or by runtime.Goexit, which goes on after this
			err = errors.New("the function panicked")
			_, _ = tx.rollback(ctx, err, false)
		}
		tx.end()
		tx.stopTasks(ctx)
		tx.complete(ctx, err)
	}()
	bound, cancel := tx.Bind(ctx)
	defer cancel()
	inside := &usageTracker{Context: bound}
	err = fn(inside)
	if err == nil && !inside.used.Load() {
		m.unused.Do(func() {
			m.log.WarnContext(ctx, "nothing took part in a global transaction: "+
				"pass the context of its function to every statement and call, and open its databases with datasource.Open",
				"name", opts.Name, "xid", tx.XID(), "business_key", tx.key,
				"remedy", errdoc.NothingTookPart.Text("use q.OpenDB instead of sql.Open, and pass the context"))
		})
	}
	err = tx.finish(ctx, opts, err)
	decided = true
	return tx, err
}

// usageTracker records whether anything reads the transaction from the context, as databases, actions and calls do. A
// function that passes another context on by mistake changes data outside of the transaction, and sees no error.
type usageTracker struct {
	context.Context
	used atomic.Bool
}

// Value implements context.Context.
func (w *usageTracker) Value(key any) any {
	if key == xid.ContextKey {
		w.used.Store(true)
	}
	return w.Context.Value(key)
}

// finish decides as fn's error says, and returns what Run does.
func (t *Tx) finish(ctx context.Context, opts Options, err error) error {
	if err == nil {
		undone := withPointer(t.commit(ctx, t.requestLastCommit))
		if mayHaveCommitted(undone) {
			return nonRetryable(undone)
		}
		return undone
	}
	if t.expired() {
		err = join(err, fmt.Errorf("%s is rolled back: %w", t.XID(), ErrTimedOut))
	} else if !opts.rollsBack(err) {
		spared := matchesAny(opts.NoRollbackFor, err) // so the program knows that it commits
		undone := t.commit(ctx, t.requestLastCommit)
		if mayHaveCommitted(undone) {
			undone = nonRetryable(undone)
			if !spared {
				err = nonRetryable(err)
			}
		}
		if undone != nil {
			return join(err, undone)
		}
		return err
	}
	conflict, undone := t.rollback(ctx, err, isSlow(err))
	var own interface{ HeldBy(xid string) bool } // a *rm.LockConflict
	if errors.As(err, &own) && own.HeldBy(t.XID()) {
		err = nonRetryable(withPointer(fmt.Errorf("%w; this is the transaction itself, so running it again does not help: "+
			"pass the context of its function to every statement and call", err)))
	}
	switch {
	case errors.As(undone, new(*Outcome)):
		err = nonRetryable(err)
	case conflict != nil && !errors.Is(err, ErrLockConflict): // another service met it, whose answer does not tell
		err = join(err, conflict)
	}
	if undone != nil {
		return join(err, undone)
	}
	return err
}

// mayHaveCommitted reports whether changes may persist after a commit that returned err.
func mayHaveCommitted(err error) bool {
	return err == nil || errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrHeuristic)
}

// retryableErrors are those after which callers run a transaction again.
var retryableErrors = []error{ErrUnavailable, ErrLockConflict, ErrDeadlock, ErrMismatch}

// nonRetryable wraps the error of a Run whose changes may persist, so that callers do not retry and do its work
// twice. (Tx.Commit, which is safe to retry, returns the error itself.)
func nonRetryable(err error) error {
	if slices.ContainsFunc(retryableErrors, func(e error) bool { return errors.Is(err, e) }) {
		return nonRetryableError{err}
	}
	return err
}

// nonRetryableError matches what its error matches, except retryableErrors.
type nonRetryableError struct{ error }

func (f nonRetryableError) Is(target error) bool {
	return !slices.Contains(retryableErrors, target) && errors.Is(f.error, target)
}
func (f nonRetryableError) As(target any) bool { return errors.As(f.error, target) }

// nest runs fn inside the transaction of ctx and prevents its commit if fn panics, or returns an error that rolls
// back.
func (m *Manager) nest(ctx context.Context, opts Options, fn func(ctx context.Context) error) (err error) {
	returned := false
	defer func() {
		switch {
		case !returned:
			_ = m.preventCommit(ctx, errors.New("a nested part panicked"))
		case err != nil && (m.cfg.NestedIgnoresRules || opts.rollsBack(err)):
			err = join(err, m.preventCommit(ctx, err))
		case err != nil:
			m.nestedRules.Do(func() {
				m.log.WarnContext(ctx, "a Nested part failed, and its rollback rules let the transaction commit; "+
					"set tm.Config.NestedIgnoresRules if every error is to roll back",
					"name", opts.Name, "xid", xid.FromContext(ctx), "error", redact.Error(err))
			})
		}
	}()
	err = fn(ctx)
	returned = true
	return err
}

// preventCommit marks the transaction of ctx rollback-only where it was begun. A mark cannot travel to another
// process, so such a transaction is rolled back at once.
func (m *Manager) preventCommit(ctx context.Context, cause error) error {
	if SetRollbackOnly(ctx, cause) {
		return nil
	}
	_, _, err := rollback(m.withCause(ctx, cause), m.coordinator, xid.FromContext(ctx), false)
	return err
}
