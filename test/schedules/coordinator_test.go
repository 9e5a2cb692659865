package schedules

import (
	"bytes"
	"context"
	"errors"
	"math"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// coordinator reports a service's requests to the scheduler, and forwards them to a real coordinator.
//
// A request that would wait at the real coordinator is repeated after each step instead, so that the scheduler knows
// directly that it is waiting. The order of several waiters is tested by the coordinator's simulator, not here.
type coordinator struct {
	rm.Coordinator
	// actors has an *actor for each XID.
	actors      sync.Map
	sharedStore bool
}

func (c *coordinator) Unwrap() rm.Coordinator { return c.Coordinator }

// actorOf returns the actor of the transaction xid. It returns nil if lockKey has only rows that no other transaction
// uses.
func (c *coordinator) actorOf(xid, lockKey string) *actor {
	a, _ := c.actors.Load(xid)
	for table := range strings.SplitSeq(lockKey, ";") {
		if !strings.HasPrefix(table, "ledger:") {
			return a.(*actor)
		}
	}
	return nil
}

// request sends a request under the scheduler's control. If wait is positive, the request waits for a locked row. ask
// sends the request to the real coordinator, with the wait that it is given.
func (c *coordinator) request(what, xid, lockKey string, wait time.Duration, ask func(wait time.Duration) error) error {
	a := c.actorOf(xid, lockKey)
	if a == nil || wait > 0 && !a.isCaller() { // the actor's statement is blocked in the database, where the scheduler sees it
		return ask(wait)
	}
	if what != "registration" && a.isCaller() {
		a.refusedKey = ""
	}
	a.stop(pause{state: requesting, request: what, concurrent: !a.isCaller()})
	for repeated := false; ; repeated = true {
		err := ask(0)
		conflict, ok := errors.AsType[*rm.LockConflict](err)
		if !ok || conflict.FailFast || wait <= 0 {
			return err
		}
		if a.stop(pause{state: waiting, request: "for its " + what, repeated: repeated}) == expireChoice {
			conflict.Deadlock, conflict.FailFast = true, true
			return err
		}
	}
}

func (c *coordinator) RegisterBranch(ctx context.Context, r rm.Registration) (id int64, err error) {
	a := c.actorOf(r.XID, r.LockKey)
	// A query polls for its locks by repeating a registration that does not wait. Show the scheduler a wait instead.
	mayPoll := a != nil && r.Wait == 0 && ext.LocksOnly(r.ApplicationData)
	if mayPoll && a.refusedKey == r.LockKey {
		r.Wait = patience
	}
	err = c.request("registration", r.XID, r.LockKey, r.Wait, func(wait time.Duration) (err error) {
		r.Wait = wait
		id, err = c.Coordinator.RegisterBranch(ctx, r)
		return err
	})
	if mayPoll && errors.Is(err, rm.ErrLockConflict) {
		a.refusedKey = r.LockKey
	}
	if a != nil && err == nil {
		a.holdsRows.Store(true)
	}
	return id, err
}

func (c *coordinator) ReserveLocks(ctx context.Context, r rm.Reservation) error {
	return c.request("reservation", r.XID, r.LockKey, r.Wait, func(wait time.Duration) error {
		r.Wait = wait
		return c.Coordinator.(rm.LockReserver).ReserveLocks(ctx, r)
	})
}

func (c *coordinator) ReleaseLocks(ctx context.Context, r rm.Reservation) {
	c.Coordinator.(rm.LockReserver).ReleaseLocks(ctx, r)
}

func (c *coordinator) CheckLocks(ctx context.Context, xid string, t protocol.BranchType, resource, lockKey string) error {
	return c.AwaitLocks(ctx, xid, t, resource, lockKey, 0)
}

func (c *coordinator) AwaitLocks(ctx context.Context, xid string, t protocol.BranchType, resource, lockKey string, wait time.Duration) error {
	return c.request("lock query", xid, lockKey, wait, func(wait time.Duration) error {
		return c.Coordinator.(rm.LockAwaiter).AwaitLocks(ctx, xid, t, resource, lockKey, wait)
	})
}

func (c *coordinator) AwaitLocksHolding(ctx context.Context, xid string, t protocol.BranchType, resource, lockKey string, wait time.Duration) error {
	return c.request("lock query", xid, lockKey, wait, func(wait time.Duration) error {
		return c.Coordinator.(rm.HoldingAwaiter).AwaitLocksHolding(ctx, xid, t, resource, lockKey, wait)
	})
}

func (c *coordinator) CheckDecided(ctx context.Context, xid, resource, lockKey string, q ext.CheckDecided) (ext.Decided, error) {
	return poll(c.actorOf(xid, lockKey), q.Cursor != 0, func() (ext.Decided, error) { return c.checkDecided(ctx, xid, resource, lockKey, q) })
}

type readTracker interface {
	CheckRead(context.Context, string, string, string, ext.CheckDecided, ext.CheckRead) (ext.Decided, ext.ReadChecked, error)
	CheckWrites(context.Context, string, string, ext.CheckWrites) (*ext.StaleWrite, error)
}

func (c *coordinator) TracksReads(context.Context) (bool, error) { return !c.sharedStore, nil }

func (c *coordinator) CheckRead(ctx context.Context, xid, resource, lockKey string, q ext.CheckDecided, read ext.CheckRead) (ext.Decided, ext.ReadChecked, error) {
	var checked ext.ReadChecked
	if c.sharedStore {
		return ext.Decided{}, checked, errors.ErrUnsupported
	}
	sent := time.Now()
	polls := q.Cursor != 0 || read.Writers != nil && read.Writers.Await != ""
	decided, err := poll(c.actorOf(xid, lockKey), polls, func() (decided ext.Decided, err error) {
		decided, checked, err = c.Coordinator.(readTracker).CheckRead(ctx, xid, resource, lockKey, q, delayed(read, time.Since(sent)))
		return decided, err
	})
	return decided, checked, err
}

// delayed returns a request as the SDK would send it later. Otherwise the outcome would depend on the scheduler's speed.
func delayed(read ext.CheckRead, by time.Duration) ext.CheckRead {
	read.AgeMicros += by.Microseconds()
	if read.Writers != nil {
		writers := *read.Writers
		writers.SinceMicros += by.Microseconds()
		writers.UntilMicros += by.Microseconds()
		read.Writers = &writers
	}
	return read
}

// Status is how a statement on a shared store waits for the transaction that has written an undo record.
func (c *coordinator) Status(ctx context.Context, holder string) (status protocol.GlobalStatus, err error) {
	ask := func() (ext.Decided, error) {
		status, err = c.Coordinator.(interface {
			Status(context.Context, string) (protocol.GlobalStatus, error)
		}).Status(ctx, holder)
		rollsBack := status == protocol.StatusRollbacking || status == protocol.StatusRollbackRetrying
		if err == nil && (status == protocol.StatusBegin || rollsBack) {
			return ext.Decided{}, &rm.LockConflict{Holder: holder, FailFast: rollsBack}
		}
		return ext.Decided{}, err
	}
	if !bytes.Contains(debug.Stack(), []byte("(*Findings).Holder")) { // The request of a wait looks like any other.
		_, _ = ask()
		return status, err
	}
	_, waitErr := poll(c.actorOf(xid.FromContext(ctx), ""), true /* polls */, ask)
	if conflict, ok := errors.AsType[*rm.LockConflict](waitErr); ok && conflict.Deadlock { // The scheduler has ended the wait.
		return status, waitErr
	}
	return status, err
}

// CheckWrites need not be scheduled, because its rows are already locked.
func (c *coordinator) CheckWrites(ctx context.Context, xid, resource string, writes ext.CheckWrites) (*ext.StaleWrite, error) {
	return c.Coordinator.(readTracker).CheckWrites(ctx, xid, resource, writes)
}

// poll lets the SDK poll for a decision, but delays each poll until its result has changed.
func poll(a *actor, polls bool, ask func() (ext.Decided, error)) (ext.Decided, error) {
	if a == nil {
		return ask()
	}
	if !polls {
		a.stop(pause{state: requesting, request: "check of its answer"})
	}
	for repeated := false; ; repeated = true {
		decided, err := ask()
		conflict, held := errors.AsType[*rm.LockConflict](err)
		unchanged := held && !conflict.Deadlock && conflict.FailFast == a.toldOfRollback
		if polls && unchanged {
			if a.stop(pause{state: waiting, request: "for the decision", repeated: repeated, optional: true}) == retryChoice {
				continue
			}
			conflict.Deadlock, conflict.FailFast = true, true
		}
		a.toldOfRollback = held && conflict.FailFast
		return decided, err
	}
}

func (c *coordinator) checkDecided(ctx context.Context, xid, resource, lockKey string, q ext.CheckDecided) (ext.Decided, error) {
	if c.sharedStore && q.Cursor != 0 {
		q.Cursor = math.MaxInt64
	}
	decided, err := c.Coordinator.(interface {
		CheckDecided(context.Context, string, string, string, ext.CheckDecided) (ext.Decided, error)
	}).CheckDecided(ctx, xid, resource, lockKey, q)
	if c.sharedStore {
		decided.CleanFor = 0
	}
	return decided, err
}
