//go:build unix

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
	// shortTxTimeout is the transaction timeout for runs in which requests may fail. It ends the transactions that callers
	// abandon.
	shortTxTimeout = 10 * time.Second
	// longTxTimeout is the transaction timeout for runs in which no request may fail. It is long enough for a busy machine.
	// If the reply to a begin is lost, a test has to wait this long for that transaction to end.
	longTxTimeout = time.Minute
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
	callers sync.WaitGroup
	begun   chan time.Time // for each successful begin, the time when it was requested
	lastRow atomic.Int64   // primary key of the last locked row; each transaction takes a new one

	mu           sync.Mutex
	acknowledged map[string]decision // acknowledged decision, by XID
	// phaseTwo holds the phase-two request that the branch received, by XID.
	phaseTwo     map[string]decision
	failed       map[string]int // number of failed requests, by step and by error text
	contradicted []string       // XIDs whose branch was told both to commit and to roll back
	// lastBegun is the time of the last successful begin.
	lastBegun time.Time
	// longestGap is the longest gap between two successful begins since the last call of takeLongestGap.
	longestGap time.Duration
}

// decision is the outcome of a transaction, as acknowledged to its caller or as sent to its branch in phase two.
type decision int

const (
	unknownDecision decision = iota // unknown, because no reply or phase-two request has arrived
	committed
	rolledBack
)

// startLoad connects to all servers and starts the callers.
func startLoad(ctx context.Context, addresses []string, callers int, timeout time.Duration) (*load, error) {
	l := &load{
		timeout:      timeout,
		begun:        make(chan time.Time, 1<<16),
		acknowledged: make(map[string]decision),
		phaseTwo:     make(map[string]decision),
		failed:       make(map[string]int),
	}
	l.lastRow.Store(time.Now().UnixNano())
	c, err := client.Open(ctx, client.Config{
		Addresses: addresses, ApplicationID: "failover", Logger: slog.New(slog.DiscardHandler), TMTimeout: max(15*time.Second, timeout), RMTimeout: timeout,
	})
	if err != nil {
		return nil, err
	}
	l.client = c
	if err := c.RM().RegisterResource(ctx, fakeResource{l}); err != nil {
		return nil, errors.Join(err, l.stop())
	}
	running, cancel := context.WithCancel(ctx)
	l.cancel = cancel
	for range callers {
		l.callers.Go(func() {
			for running.Err() == nil {
				l.transaction(context.WithoutCancel(running))
			}
		})
	}
	return l, nil
}

// stopCallers stops the callers, and waits until each has finished its current transaction.
func (l *load) stopCallers() {
	if l.cancel != nil {
		l.cancel()
	}
	l.callers.Wait()
}

// stop stops the callers and closes the client.
func (l *load) stop() error {
	l.stopCallers()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	return l.client.Close(ctx)
}

// begunAfter waits until a begin that was requested after moment has succeeded. It returns the time at which it saw
// that success.
func (l *load) begunAfter(ctx context.Context, moment time.Time) (time.Time, error) {
	timer := time.NewTimer(waitTimeout)
	defer timer.Stop()
	for {
		select {
		case requestedAt := <-l.begun:
			if requestedAt.After(moment) {
				return time.Now(), nil
			}
		case <-timer.C:
			return time.Time{}, fmt.Errorf("nothing was begun for %v", waitTimeout)
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

// awaitProgress waits until at least 200 more transactions have begun, so that all callers are busy with a transaction.
func (l *load) awaitProgress(ctx context.Context) error {
	for range 200 {
		if _, err := l.begunAfter(ctx, time.Now()); err != nil {
			return err
		}
	}
	return nil
}

// transaction runs one transaction, and records the decision that the coordinator acknowledged.
func (l *load) transaction(ctx context.Context) {
	requestedAt := time.Now()
	t, err := l.client.TM().Begin(ctx, tm.Options{Name: "failover", Timeout: l.timeout})
	if err != nil {
		l.countFailure("begin", err)
		return
	}
	select {
	case l.begun <- requestedAt:
	default:
	}
	l.recordDecision(t.XID(), unknownDecision)
	l.noteBegin()
	row := l.lastRow.Add(1)
	registration := rm.Registration{
		XID: t.XID(), Type: protocol.TypeAT, ResourceID: resource, LockKey: fmt.Sprint("account:", row), RequestKey: t.XID(),
	}
	if _, err := l.client.RM().RegisterBranch(ctx, registration); err != nil {
		l.countFailure("register", err)
		return // the timeout will roll the transaction back
	}
	goal := committed
	decide := t.Commit
	if rand.IntN(100) < rollbackShare {
		goal = rolledBack
		decide = t.Rollback
	}
	if err := decide(ctx); err != nil {
		l.countFailure("decide", err)
		return
	}
	l.recordDecision(t.XID(), goal)
}

func (l *load) noteBegin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if !l.lastBegun.IsZero() {
		l.longestGap = max(l.longestGap, now.Sub(l.lastBegun))
	}
	l.lastBegun = now
}

// takeLongestGap returns the longest gap between successful begins since the previous call, and resets the measurement.
func (l *load) takeLongestGap() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest := l.longestGap
	l.longestGap = 0
	return longest
}

func (l *load) recordDecision(xid string, d decision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged[xid] = d
}

// countFailure counts a failed request under its step. While the map is small, it also counts the request under its error text.
func (l *load) countFailure(step string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failed[step]++
	if len(l.failed) < 20 {
		l.failed[step+": "+err.Error()]++
	}
}

// fakeResource is a fake database resource for the branches. It only records the phase-two requests that it receives.
type fakeResource struct{ load *load }

func (t fakeResource) ID() string                      { return resource }
func (t fakeResource) BranchType() protocol.BranchType { return protocol.TypeAT }

func (t fakeResource) Commit(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	t.recordPhaseTwo(b.XID, committed)
	return protocol.BranchPhaseTwoCommitted, nil
}

func (t fakeResource) Rollback(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	t.recordPhaseTwo(b.XID, rolledBack)
	return protocol.BranchPhaseTwoRollbacked, nil
}

// recordPhaseTwo records a phase-two request, and notes if it contradicts an earlier request for the same transaction.
func (t fakeResource) recordPhaseTwo(xid string, d decision) {
	t.load.mu.Lock()
	defer t.load.mu.Unlock()
	if before := t.load.phaseTwo[xid]; before != unknownDecision && before != d {
		t.load.contradicted = append(t.load.contradicted, xid)
	}
	t.load.phaseTwo[xid] = d
}

// outcomeCounts counts the transactions of a run by outcome, and the failed requests.
type outcomeCounts struct {
	committed, rolledBack, unknown int
	failed                         map[string]int
}

func (t outcomeCounts) String() string {
	return fmt.Sprintf("%d committed, %d rolled back, %d ended by their time-out or without an answer; requests that failed: %d begin, %d register, %d decide",
		t.committed, t.rolledBack, t.unknown, t.failed["begin"], t.failed["register"], t.failed["decide"])
}

// check verifies that the phase-two request of each transaction matches its acknowledged decision, and that no branch
// was told both to commit and to roll back. Call it after all transactions have ended.
func (l *load) check(context.Context) (outcomeCounts, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := outcomeCounts{failed: l.failed}
	var errs []error
	for xid, want := range l.acknowledged {
		got := l.phaseTwo[xid]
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
	for _, xid := range l.contradicted {
		errs = append(errs, fmt.Errorf("the branch of %s was ordered to commit and to roll back", xid))
	}
	if t.committed == 0 {
		errs = append(errs, errors.New("nothing was committed"))
	}
	return t, errors.Join(errs...)
}
