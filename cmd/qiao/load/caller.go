package load

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

const (
	// txTimeoutMillis is how long the server keeps a transaction that the load
	// left behind.
	txTimeoutMillis = 60_000
	// hotRows are shared by the transactions that Options.Conflict chooses.
	hotRows = 8
	// errorPause keeps callers from flooding a server that refuses them.
	errorPause = 10 * time.Millisecond
)

// caller runs one transaction after the other.
type caller struct {
	o       Options
	conn    *rpc.Conn
	web     *httpConn // with Options.Participant; conn then only shows that the server lives
	target  string    // where conn leads
	counts  *tally
	nextRow *atomic.Int64 // shared: gives every branch a row of its own
	arrived *atomic.Int64 // shared: the transactions that Options.Rate has had begin
	random  *rand.Rand
}

// next waits until the next transaction is to begin, and returns when that was to be: who
// counts from a later moment, because no caller was free, hides how long a user waits.
func (c *caller) next(ctx context.Context, start time.Time) time.Time {
	if c.o.Rate == 0 {
		return time.Now()
	}
	after := time.Duration(float64(c.arrived.Add(1)) / c.o.Rate * float64(time.Second))
	due := start.Add(after)
	if early := time.Until(due); early > 0 && after < c.o.Duration {
		_ = sleep.For(ctx, early)
	}
	return due
}

// run calls until the time is over. The error says that the connection is lost.
func (c *caller) run(ctx context.Context, start time.Time) error {
	until := start.Add(c.o.Duration)
	if c.o.Rate == 0 { // it calls for the whole time, however late it was given a processor
		until = time.Now().Add(c.o.Duration)
	}
	for begin := c.next(ctx, start); begin.Before(until) && time.Now().Before(until) && ctx.Err() == nil; begin = c.next(ctx, start) {
		committed, err := c.transaction(ctx)
		switch {
		case committed:
			c.counts.latency.add(time.Since(begin))
			c.counts.committed.Add(1)
		case err == nil:
			c.counts.conflicts.Add(1)
		case c.conn.Err() != nil:
			c.counts.fail(err)
			return fmt.Errorf("the server %s is lost, which ends the run: %w", c.target, c.conn.Err())
		default:
			if errors.Is(err, errNotBegun) {
				c.counts.refused.Add(1)
			}
			c.counts.fail(err)
			if c.o.Rate == 0 {
				_ = sleep.For(ctx, errorPause)
			}
		}
	}
	return nil
}

// errNotBegun: the server refused to begin a transaction.
var errNotBegun = errors.New("no transaction began")

// transaction is one begin, register..., commit. Neither committed nor an
// error means a lock conflict, rolled back.
func (c *caller) transaction(ctx context.Context) (committed bool, err error) {
	if c.o.Participant != "" {
		return c.httpTransaction(ctx)
	}
	begun, err := ask[*protocol.GlobalBeginResult](ctx, c.conn, &protocol.GlobalBegin{TimeoutMillis: txTimeoutMillis, Name: "bench"})
	if err != nil {
		return false, err
	}
	if err := check(begun.TxResult); err != nil {
		return false, fmt.Errorf("%w: %w", errNotBegun, err)
	}
	global := protocol.Global{XID: begun.XID}
	for i := range c.o.Branches {
		registered, err := c.register(ctx, begun.XID, i)
		if err != nil {
			return false, err
		}
		if registered.Exception == protocol.ExceptionLockKeyConflict || registered.Exception == protocol.ExceptionLockKeyConflictFailFast {
			return false, c.rollback(ctx, global, i)
		}
		if err := check(registered.TxResult); err != nil {
			return false, err
		}
		c.counts.registered.Add(1)
	}
	done, err := ask[*protocol.GlobalCommitResult](ctx, c.conn, &protocol.GlobalCommit{Global: global})
	if err != nil {
		return false, err
	}
	if err := check(done.TxResult); err != nil {
		return false, err
	}
	if done.Status != protocol.StatusCommitted && done.Status != protocol.StatusAsyncCommitting {
		return false, fmt.Errorf("commit answered %s", done.Status)
	}
	c.counts.expected.Add(uint64(c.o.Branches))
	return true, nil
}

func (c *caller) rollback(ctx context.Context, global protocol.Global, registered int) error {
	done, err := ask[*protocol.GlobalRollbackResult](ctx, c.conn, &protocol.GlobalRollback{Global: global})
	if err != nil {
		return err
	}
	c.counts.expected.Add(uint64(registered))
	return check(done.TxResult)
}

func (c *caller) register(ctx context.Context, xid string, branch int) (*protocol.BranchRegisterResult, error) {
	m := c.registration(xid, branch)
	if !c.o.Reserve {
		return ask[*protocol.BranchRegisterResult](ctx, c.conn, m)
	}
	holder := strconv.FormatUint(c.random.Uint64(), 36)
	query := &protocol.GlobalLockQuery{XID: xid, Type: m.Type, ResourceID: m.ResourceID, LockKey: m.LockKey}
	head := ext.Reserve{Holder: holder, Wait: ext.MillisOf(time.Second)}.Head()
	if _, err := c.conn.Call(ctx, query, head); err != nil { // after a refusal the registration reports the conflict
		return nil, err
	}
	return askWith[*protocol.BranchRegisterResult](ctx, c.conn, m, ext.Register{RequestKey: holder}.Head())
}

func (c *caller) registration(xid string, branch int) *protocol.BranchRegister {
	m := &protocol.BranchRegister{XID: xid, Type: c.o.branchType(), ResourceID: c.o.resourceID()}
	switch {
	case c.o.Mode == TCC:
		m.ApplicationData = `{"actionContext":{"action-start-time":0,"amount":1}}`
	case branch == 0 && c.o.Conflict > 0 && c.random.Float64() < c.o.Conflict:
		m.LockKey = "account:hot" + strconv.Itoa(c.random.IntN(hotRows))
	default:
		m.LockKey = "account:" + strconv.FormatInt(c.nextRow.Add(1), 10)
	}
	return m
}

// ask sends a request and wants an answer of the type R.
func ask[R protocol.Message](ctx context.Context, conn *rpc.Conn, m protocol.Message) (R, error) {
	return askWith[R](ctx, conn, m, nil)
}

// askWith is ask with a head map.
func askWith[R protocol.Message](ctx context.Context, conn *rpc.Conn, m protocol.Message, head map[string]string) (R, error) {
	var none R
	response, err := conn.Call(ctx, m, head)
	if err != nil {
		return none, err
	}
	result, ok := response.Message.(R)
	if !ok {
		return none, fmt.Errorf("a request of type %d was answered with type %d", m.TypeCode(), response.Message.TypeCode())
	}
	return result, nil
}

func check(r protocol.TxResult) error {
	if r.Code != protocol.ResultSuccess {
		return fmt.Errorf("the server answers %s: %s", r.Exception, r.Message)
	}
	return nil
}
