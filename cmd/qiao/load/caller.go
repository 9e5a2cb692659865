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
	// txTimeoutMillis is the timeout of each transaction. It determines how long the server keeps a transaction that
	// the load generator has abandoned.
	txTimeoutMillis = 60_000
	// hotRows is the number of rows for which transactions compete when Options.Conflict is set.
	hotRows = 8
	// errorPause is the delay after an error. It keeps callers from flooding a server that rejects them.
	errorPause = 10 * time.Millisecond
)

// caller is one simulated client, which runs transactions one after another. A run has Options.Concurrency callers, and
// they share a few connections.
type caller struct {
	options Options
	conn    *rpc.Conn
	// httpConn carries the requests if Options.Participant is set. conn then serves only to detect that the server is
	// gone.
	httpConn  *httpConn
	target    string // address of the server
	counts    *runCounters
	nextRow   *atomic.Int64 // nextRow is shared by all callers, and gives every branch a distinct row.
	scheduled *atomic.Int64 // scheduled is shared by all callers, and counts the transactions scheduled under Options.Rate.
	random    *rand.Rand
}

// waitUntilDue waits until the next transaction is due, and returns its scheduled start time. That time is in the past if no
// caller was free. Latency is measured from the scheduled time, because the actual start would hide the time that a
// user spends waiting.
func (c *caller) waitUntilDue(ctx context.Context, start time.Time) time.Time {
	if c.options.Rate == 0 {
		return time.Now()
	}
	after := time.Duration(float64(c.scheduled.Add(1)) / c.options.Rate * float64(time.Second))
	due := start.Add(after)
	if early := time.Until(due); early > 0 && after < c.options.Duration {
		_ = sleep.For(ctx, early)
	}
	return due
}

// run runs transactions until the load's duration is over. It returns an error only if the connection is lost.
func (c *caller) run(ctx context.Context, start time.Time) error {
	until := start.Add(c.options.Duration)
	if c.options.Rate == 0 { // Run for the full duration, even if this goroutine was scheduled late.
		until = time.Now().Add(c.options.Duration)
	}
	for {
		begin := c.waitUntilDue(ctx, start)
		hasTimeLeft := begin.Before(until) && time.Now().Before(until)
		if !hasTimeLeft || ctx.Err() != nil {
			return nil
		}

		committed, err := c.transaction(ctx)
		switch {
		case committed:
			c.counts.latency.add(time.Since(begin))
			c.counts.committed.Add(1)
		case err == nil: // rolled back after a lock conflict
			c.counts.conflicts.Add(1)
		case c.conn.Err() != nil:
			c.counts.countError(err)
			return fmt.Errorf("the server %s is lost, which ends the run: %w", c.target, c.conn.Err())
		default:
			if errors.Is(err, errNotBegun) {
				c.counts.refused.Add(1)
			}
			c.counts.countError(err)
			if c.options.Rate == 0 {
				_ = sleep.For(ctx, errorPause)
			}
		}
	}
}

// errNotBegun means that the server refused to begin a transaction.
var errNotBegun = errors.New("no transaction began")

// transaction begins a global transaction, registers its branches, and commits it. After a lock conflict it rolls the
// transaction back, and returns false and no error.
func (c *caller) transaction(ctx context.Context) (committed bool, err error) {
	if c.options.Participant != "" {
		return c.httpTransaction(ctx)
	}
	begun, err := callTyped[*protocol.GlobalBeginResult](ctx, c.conn, &protocol.GlobalBegin{TimeoutMillis: txTimeoutMillis, Name: "bench"})
	if err != nil {
		return false, err
	}
	if err := resultError(begun.TxResult); err != nil {
		return false, fmt.Errorf("%w: %w", errNotBegun, err)
	}
	global := protocol.Global{XID: begun.XID}
	for i := range c.options.Branches {
		registered, err := c.register(ctx, begun.XID, i)
		if err != nil {
			return false, err
		}
		if registered.Exception == protocol.ExceptionLockKeyConflict || registered.Exception == protocol.ExceptionLockKeyConflictFailFast {
			return false, c.rollback(ctx, global, i)
		}
		if err := resultError(registered.TxResult); err != nil {
			return false, err
		}
		c.counts.registered.Add(1)
	}
	done, err := callTyped[*protocol.GlobalCommitResult](ctx, c.conn, &protocol.GlobalCommit{Global: global})
	if err != nil {
		return false, err
	}
	if err := resultError(done.TxResult); err != nil {
		return false, err
	}
	if done.Status != protocol.StatusCommitted && done.Status != protocol.StatusAsyncCommitting {
		return false, fmt.Errorf("commit answered %s", done.Status)
	}
	c.counts.expected.Add(uint64(c.options.Branches)) // each branch will get a phase-two request
	return true, nil
}

// rollback rolls a transaction back. registered is the number of its branches, each of which will get a phase-two
// request.
func (c *caller) rollback(ctx context.Context, global protocol.Global, registered int) error {
	done, err := callTyped[*protocol.GlobalRollbackResult](ctx, c.conn, &protocol.GlobalRollback{Global: global})
	if err != nil {
		return err
	}
	c.counts.expected.Add(uint64(registered))
	return resultError(done.TxResult)
}

// register registers a branch. With Options.Reserve, it first reserves the branch's
// row, as the Go SDK does: it waits in the coordinator's lock queue until the row is
// free.
func (c *caller) register(ctx context.Context, xid string, branch int) (*protocol.BranchRegisterResult, error) {
	m := c.registration(xid, branch)
	if !c.options.Reserve {
		return callTyped[*protocol.BranchRegisterResult](ctx, c.conn, m)
	}
	// A reservation is a lock query with an extra header. holder is a random name
	// for it. The registration sends the same name as its request key, so that the
	// server can match the two.
	holder := strconv.FormatUint(c.random.Uint64(), 36)
	query := &protocol.GlobalLockQuery{XID: xid, Type: m.Type, ResourceID: m.ResourceID, LockKey: m.LockKey}
	head := ext.Reserve{Holder: holder, Wait: ext.MillisOf(time.Second)}.Head()
	if _, err := c.conn.Call(ctx, query, head); err != nil {
		// Only a failed call ends up here. If the server refuses the reservation, the registration below reports the
		// conflict.
		return nil, err
	}
	return callTypedWithHead[*protocol.BranchRegisterResult](ctx, c.conn, m, ext.Register{RequestKey: holder}.Head())
}

// registration builds the request that registers a branch. An AT branch locks a new row, or a hot row with the
// probability Options.Conflict if it is the first branch.
func (c *caller) registration(xid string, branch int) *protocol.BranchRegister {
	m := &protocol.BranchRegister{XID: xid, Type: c.options.branchType(), ResourceID: c.options.resourceID()}
	switch {
	case c.options.Mode == TCC:
		m.ApplicationData = `{"actionContext":{"action-start-time":0,"amount":1}}`
	case branch == 0 && c.options.Conflict > 0 && c.random.Float64() < c.options.Conflict:
		m.LockKey = "account:hot" + strconv.Itoa(c.random.IntN(hotRows))
	default:
		m.LockKey = "account:" + strconv.FormatInt(c.nextRow.Add(1), 10)
	}
	return m
}

// callTyped sends a request and returns its response, which must be of type R.
func callTyped[R protocol.Message](ctx context.Context, conn *rpc.Conn, m protocol.Message) (R, error) {
	return callTypedWithHead[R](ctx, conn, m, nil)
}

// callTypedWithHead is like callTyped, but also sends the head map, the frame's key-value headers.
func callTypedWithHead[R protocol.Message](ctx context.Context, conn *rpc.Conn, m protocol.Message, head map[string]string) (R, error) {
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

// resultError returns an error if the server's result reports a failure.
func resultError(r protocol.TxResult) error {
	if r.Code != protocol.ResultSuccess {
		return fmt.Errorf("the server answers %s: %s", r.Exception, r.Message)
	}
	return nil
}
