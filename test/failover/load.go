package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

const (
	resource = "jdbc:mysql://failover:3306/db"
	// lost is the transaction timeout for runs in which requests may fail. It ends the transactions that callers
	// abandon.
	lost = 10 * time.Second
	// unhurried is the transaction timeout for runs in which no request may fail. It is long enough for a busy machine.
	// If the reply to a begin is lost, a test has to wait this long for that transaction to end.
	unhurried = time.Minute
	// rollbackShare is the percentage of transactions that the callers roll back.
	rollbackShare = 10
)

// load generates traffic for a cluster. Each of its callers repeatedly begins a transaction, registers a branch with a
// row lock, and commits or rolls back. load records the acknowledged decisions and the phase-two requests (called
// "orders" here), so that check can compare them.
type load struct {
	client  *client.Client
	timeout time.Duration // of the transactions
	cancel  context.CancelFunc
	all     sync.WaitGroup
	begun   chan time.Time // for each successful begin, the time when it was requested
	last    atomic.Int64   // primary key of the last locked row; each transaction takes a new one

	mu     sync.Mutex
	wanted map[string]decision // acknowledged decision, by XID
	// phaseTwo holds the phase-two request that the branch received, by XID.
	ordered map[string]decision
	failed  map[string]int // number of failed requests, by step and by error text
	mixed   []string       // XIDs whose branch was told both to commit and to roll back
	// lastBegun is the time of the last successful begin.
	lastBegun time.Time
	// longestGap is the longest gap between two successful begins since the last call of takeLongestGap.
	longest time.Duration
}

// decision is the outcome of a transaction, as acknowledged to its caller or as sent to its branch in phase two.
type decision int

const (
	open decision = iota // unknown, because no reply or phase-two request has arrived
	committed
	rolledBack
)

// startLoad connects to all servers and starts the callers.
func startLoad(ctx context.Context, addresses []string, callers int, timeout time.Duration) (*load, error) {
	l := &load{
		timeout: timeout,
		begun:   make(chan time.Time, 1<<16),
		wanted:  make(map[string]decision),
		ordered: make(map[string]decision),
		failed:  make(map[string]int),
	}
	l.last.Store(time.Now().UnixNano())
	c, err := client.Open(ctx, client.Config{
		Addresses: addresses, ApplicationID: "failover", Logger: slog.New(slog.DiscardHandler), TMTimeout: max(15*time.Second, timeout), RMTimeout: timeout,
		Preset: 2, Without: ^client.FailFast, // a change of leader must not look like an outage
	})
	if err != nil {
		return nil, err
	}
	l.client = c
	if err := c.RM().RegisterResource(ctx, table{l}); err != nil {
		return nil, errors.Join(err, l.stop())
	}
	running, cancel := context.WithCancel(ctx)
	l.cancel = cancel
	for range callers {
		l.all.Go(func() {
			for running.Err() == nil {
				l.transaction(context.WithoutCancel(running))
			}
		})
	}
	return l, nil
}

// end stops the callers, and waits until each has finished its current transaction.
func (l *load) end() {
	if l.cancel != nil {
		l.cancel()
	}
	l.all.Wait()
}

// stop stops the callers and closes the client.
func (l *load) stop() error {
	l.end()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return l.client.Close(ctx)
}

// begunAfter waits until a begin that was requested after moment has succeeded. It returns the time at which it saw
// that success.
func (l *load) begunAfter(ctx context.Context, moment time.Time) (time.Time, error) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for {
		select {
		case asked := <-l.begun:
			if asked.After(moment) {
				return time.Now(), nil
			}
		case <-timer.C:
			return time.Time{}, fmt.Errorf("nothing was begun for %v", patience)
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

// transaction runs one transaction, and records the decision that the coordinator acknowledged.
func (l *load) transaction(ctx context.Context) {
	asked := time.Now()
	t, err := l.client.TM().Begin(ctx, tm.Options{Name: "failover", Timeout: l.timeout})
	if err != nil {
		l.fail("begin", err)
		return
	}
	select {
	case l.begun <- asked:
	default:
	}
	l.want(t.XID(), open)
	l.noteBegin()
	row := l.last.Add(1)
	registration := rm.Registration{
		XID: t.XID(), Type: protocol.TypeAT, ResourceID: resource, LockKey: fmt.Sprint("account:", row), RequestKey: t.XID(),
	}
	if _, err := l.client.RM().RegisterBranch(ctx, registration); err != nil {
		l.fail("register", err)
		return // the timeout will roll the transaction back
	}
	goal := committed
	decide := t.Commit
	if rand.IntN(100) < rollbackShare {
		goal = rolledBack
		decide = t.Rollback
	}
	if err := decide(ctx); err != nil {
		l.fail("decide", err)
		return
	}
	l.want(t.XID(), goal)
}

func (l *load) noteBegin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if !l.lastBegun.IsZero() {
		l.longest = max(l.longest, now.Sub(l.lastBegun))
	}
	l.lastBegun = now
}

// pause returns the longest gap between successful begins since the previous call, and resets the measurement.
func (l *load) pause() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest := l.longest
	l.longest = 0
	return longest
}

func (l *load) want(xid string, d decision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wanted[xid] = d
}

// fail counts a failed request under its step. While the map is small, it also counts the request under its error text.
func (l *load) fail(step string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failed[step]++
	if len(l.failed) < 20 {
		l.failed[step+": "+err.Error()]++
	}
}

// table is a fake database resource for the branches. It only records the phase-two requests that it receives.
type table struct{ load *load }

func (t table) ID() string                      { return resource }
func (t table) BranchType() protocol.BranchType { return protocol.TypeAT }

func (t table) Commit(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	t.order(b.XID, committed)
	return protocol.BranchPhaseTwoCommitted, nil
}

func (t table) Rollback(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	t.order(b.XID, rolledBack)
	return protocol.BranchPhaseTwoRollbacked, nil
}

// order records a phase-two request, and notes if it contradicts an earlier request for the same transaction.
func (t table) order(xid string, d decision) {
	t.load.mu.Lock()
	defer t.load.mu.Unlock()
	if before := t.load.ordered[xid]; before != open && before != d {
		t.load.mixed = append(t.load.mixed, xid)
	}
	t.load.ordered[xid] = d
}

// tallied counts the transactions of a run by outcome, and the failed requests.
type tallied struct {
	committed, rolledBack, unknown int
	failed                         map[string]int
}

func (t tallied) String() string {
	return fmt.Sprintf("%d committed, %d rolled back, %d ended by their time-out or without an answer; requests that failed: %d begin, %d register, %d decide",
		t.committed, t.rolledBack, t.unknown, t.failed["begin"], t.failed["register"], t.failed["decide"])
}

// check verifies that the phase-two request of each transaction matches its acknowledged decision, and that no branch
// was told both to commit and to roll back. Call it after all transactions have ended.
func (l *load) check(context.Context) (tallied, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := tallied{failed: l.failed}
	var errs []error
	for xid, want := range l.wanted {
		got := l.ordered[xid]
		switch want {
		case committed:
			t.committed++
		case rolledBack:
			t.rolledBack++
		default:
			t.unknown++
			continue
		}
		if got != want && len(errs) < 10 {
			errs = append(errs, fmt.Errorf("%s was answered as decided %d, its branch was ordered %d (1 is commit, 2 rollback)", xid, want, got))
		}
	}
	for _, xid := range l.mixed {
		errs = append(errs, fmt.Errorf("the branch of %s was ordered to commit and to roll back", xid))
	}
	if t.committed == 0 {
		errs = append(errs, errors.New("nothing was committed"))
	}
	return t, errors.Join(errs...)
}
