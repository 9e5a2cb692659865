package exec

import (
	"cmp"
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
)

// Pooled is a Driver that can change its connection while the application could not notice.
type Pooled interface {
	// Replaceable reports whether nothing that the application has done depends on this session.
	Replaceable() bool
	// Discard closes a replaceable connection, which rolls its transaction back, and reports whether it did.
	Discard(ctx context.Context) bool
	// Park gives the connection up, and reports whether it did. Until Unpark has succeeded, statements fail.
	Park() bool
	Unpark(ctx context.Context, xid string) error
}

// pause is a wait for global locks, as the connection pool sees it.
type pause struct {
	conn   *Conn
	waiter poolwatch.Waiter
	cancel func()
	// deadlock is set if the wait was cancelled because the rows' holder needs the connection.
	deadlock error
}

// pause begins a wait for rows, and returns its context. idle means that the database has no transaction open.
func (c *Conn) pause(ctx context.Context, xid, keys string, idle bool) (context.Context, *pause) {
	return c.pauseAs(ctx, poolwatch.Waiter{XID: xid}, keys, idle)
}

func (c *Conn) pauseAs(ctx context.Context, waiter poolwatch.Waiter, keys string, idle bool) (context.Context, *pause) {
	p, watch := &pause{conn: c, waiter: waiter}, c.source.Watch
	ctx, p.cancel = context.WithCancel(ctx)
	pooled, ok := c.session.driver.(Pooled)
	p.waiter.Parked = ok && idle && pooled.Park()
	p.waiter.BlockedBy = func(holder string) bool { return holder == "" || watch.HoldsAny(holder, keys) }
	p.waiter.Fail = func(err error) { p.deadlock = err; p.cancel() }
	watch.Enter(&p.waiter)
	return ctx, p
}

// end takes the outcome of the wait, and returns it as the caller should see it.
func (p *pause) end(err error) error {
	p.conn.source.Watch.Leave(&p.waiter, err)
	p.cancel()
	if err != nil {
		return cmp.Or(p.deadlock, err)
	}
	return nil
}

// unpark gets a connection again, if the wait has given it up.
func (p *pause) unpark(ctx context.Context) error {
	if !p.waiter.Parked {
		return nil
	}
	return p.conn.session.driver.(Pooled).Unpark(ctx, p.waiter.XID)
}
