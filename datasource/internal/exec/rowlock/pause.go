package rowlock

import (
	"cmp"
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
)

// Pause is a wait for global locks, as the connection pool sees it.
type Pause struct {
	session *session.Session
	waiter  poolwatch.Waiter
	cancel  func()
	// deadlock is set if the wait was cancelled because the rows' holder needs the connection.
	deadlock error
}

// StartPause begins a wait for rows, and returns its context. idle means that the database has no transaction open.
func StartPause(ctx context.Context, s *session.Session, waiter poolwatch.Waiter, keys string, idle bool) (context.Context, *Pause) {
	watch := s.Source.Watch
	ctx, cancel := context.WithCancel(ctx)
	p := &Pause{session: s, waiter: waiter, cancel: cancel}
	pooled, ok := s.Driver.(session.Pooled)
	p.waiter.Parked = ok && idle && pooled.Park()
	p.waiter.BlockedBy = func(holder string) bool { return holder == "" || watch.HoldsAny(holder, keys) }
	p.waiter.Fail = func(err error) {
		p.deadlock = err
		cancel()
	}
	watch.Enter(&p.waiter)
	return ctx, p
}

// End takes the outcome of the wait, and returns it as the caller should see it.
func (p *Pause) End(err error) error {
	p.session.Source.Watch.Leave(&p.waiter, err)
	p.cancel()
	return p.Explain(err)
}

// Explain follows End. It replaces the error of a wait by the deadlock that has ended it, if any.
func (p *Pause) Explain(err error) error {
	if err == nil {
		return nil
	}
	return cmp.Or(p.deadlock, err)
}

// Unpark gets a connection again, if the wait has given it up.
func (p *Pause) Unpark(ctx context.Context) error {
	if !p.waiter.Parked {
		return nil
	}
	return p.session.Driver.(session.Pooled).Unpark(ctx, p.waiter.XID)
}
