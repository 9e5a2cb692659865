package rowlock

import (
	"cmp"
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
)

// Pause registers a wait for global locks with the connection pool, so that waiters do not take all connections from
// the locks' holder. If possible, the waiter gives up (parks) its connection during the wait. If the waits still cause
// a deadlock over connections, package poolwatch cancels the wait.
type Pause struct {
	session *session.Session
	waiter  poolwatch.Waiter
	cancel  func()
	// deadlock is set if the wait was cancelled because the rows' holder needs the connection.
	deadlock error
}

// StartPause begins a wait for the rows in keys, and returns the context to wait with. idle is true if the connection
// has no open transaction, and so may be parked. After the wait, the caller must call End and then Unpark.
func StartPause(ctx context.Context, s *session.Session, waiter poolwatch.Waiter, keys string, idle bool) (context.Context, *Pause) {
	watch := s.Source.Watch
	ctx, cancel := context.WithCancel(ctx)
	p := &Pause{session: s, waiter: waiter, cancel: cancel}
	p.waiter.Keys = keys
	pooled, ok := s.Driver.(session.Pooled)
	p.waiter.Parked = ok && idle && pooled.Park()
	// BlockedBy reports whether the global transaction holder may have one of the
	// awaited rows.
	p.waiter.BlockedBy = func(holder string) bool { return holder == "" || watch.HoldsAny(holder, keys) }
	p.waiter.Fail = func(err error) {
		p.deadlock = err
		cancel()
	}
	watch.Enter(&p.waiter)
	return ctx, p
}

// End finishes a wait that had the outcome err. It returns the error that the caller should report; see Explain.
func (p *Pause) End(err error) error {
	p.session.Source.Watch.Leave(&p.waiter, err)
	p.cancel()
	return p.Explain(err)
}

// Explain returns the deadlock error in place of a non-nil err, if the wait was cancelled to break a deadlock.
// Otherwise it returns err. It may only be called after End.
func (p *Pause) Explain(err error) error {
	if err == nil {
		return nil
	}
	return cmp.Or(p.deadlock, err)
}

// Unpark gets a connection again, if StartPause has parked the previous one.
func (p *Pause) Unpark(ctx context.Context) error {
	if !p.waiter.Parked {
		return nil
	}
	return p.session.Driver.(session.Pooled).Unpark(ctx, p.waiter.XID)
}
