package txtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/internal/inprocess"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Coordinator is the production coordinator on an in-memory store. It injects faults only during [Coordinator.Atomic].
type Coordinator struct {
	// Address is the coordinator's host:port, for client.Config.Addresses.
	Address string

	exclusive sync.Mutex  // held by Atomic
	runsFlows atomic.Bool // set by the first Atomic
	injector  injector
	store     watchedStore
	inquirer  coordinator.Inquirer
	// abandoned holds the XIDs of the follow-ups that waitForPhaseTwo has given up on. It is guarded by exclusive.
	abandoned map[string]bool
	// outboxes is the set of each callfault.Outbox into which the coordinator's transactions have put messages.
	outboxes sync.Map
}

// Start runs a coordinator on a free loopback port until the test ends. Clients must be closed before the coordinator
// stops. Closing them with t.Cleanup gives the right order.
func Start(t testing.TB) *Coordinator {
	t.Helper()
	c := &Coordinator{injector: injector{followUps: map[string]bool{}}, abandoned: map[string]bool{}}
	c.injector.startRun(fault{}) // Initialize the injector, without a fault.
	// Discard the log, which would have a warning for every injected fault.
	s, err := inprocess.Listen(t.Context(), io.Discard, inprocess.Hooks{
		Configure: func(cfg *coordinator.Config) {
			c.store = watchedStore{cfg.Store, make(chan struct{}, 1)}
			cfg.Store = c.store
			c.inquirer = cfg.Dispatcher.(coordinator.Inquirer)
			cfg.Dispatcher = faultyDispatcher{cfg.Dispatcher, &c.injector}
			// Atomic reports the calls without a receipt itself, unless Flow.Skip lists them as mocks.
			hasClient := cfg.HasClientWithoutReceipts
			cfg.HasClientWithoutReceipts = func() bool { return c.runsFlows.Load() || hasClient() }
			cfg.Hazards.Observe(c.injector.noteHazard)
			cfg.PollEvery = 10 * time.Millisecond
			cfg.Machine.RetryMillis = 5
			cfg.Machine.RetryMaxMillis = 200
		},
		Wrap: func(inner *coordinator.Coordinator) gateway.Coordinator {
			return faultyRequests{inner, &c.injector}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Address = s.Address
	// Install the hooks through which the SDK in this process asks the injector
	// about each call between services.
	remove := callfault.Install(c.Address, c.injector.faultForCall)
	removeHold := callfault.InstallHold(c.Address, c.injector.holdReply)
	removeWatch := callfault.WatchReceipts(c.Address, c.injector.noteNoReceipt)
	t.Cleanup(callfault.WatchMessages(c.Address, callfault.MessageWatcher{
		Put: func(box callfault.Outbox) { c.outboxes.Store(box, nil) }, Delivering: c.injector.noteDelivery, Begun: c.injector.classify,
	}))
	t.Cleanup(callfault.WatchLoads(c.Address, c.injector.noteLostLoad))
	t.Cleanup(func() {
		remove()
		removeHold()
		removeWatch()
		if err := s.Close(); err != nil {
			t.Errorf("stop the coordinator: %v", err)
		}
	})
	return c
}

// waitForPhaseTwo waits until all transactions have finished their phase two. It gives up on a follow-up that only
// waits for a signal or a distant timer.
func (c *Coordinator) waitForPhaseTwo(ctx context.Context) error {
	for {
		var open storage.State
		err := c.store.Scan(context.WithoutCancel(ctx), 0, func(s storage.State) bool {
			if c.abandoned[s.XID] {
				return true
			}
			open = s
			return false // One unfinished transaction is enough.
		})
		if err != nil {
			return err
		}
		if !open.Exists() {
			return nil
		}

		g := open.Global
		switch {
		case g.DueAt == 0: // No retry is scheduled.
			return fmt.Errorf("transaction %s has stopped for an operator (%v); look for a write to its rows without its context:\n%s", g.Name, g.Status, describeProblems(&open))
		case ctx.Err() != nil:
			return fmt.Errorf("transaction %s has not ended within Flow.Timeout (%v)\n%s", g.Name, g.Status, describeProblems(&open))
		}
		select {
		case <-c.store.changed:
		case <-ctx.Done():
		case <-time.After(followUpPatience):
			c.abandoned[open.XID] = c.injector.isFollowUp(open.XID) && c.outlastsRun(ctx, &open)
		}
	}
}

// describeProblems formats the failures of a transaction's phase two, one on each line.
func describeProblems(s *storage.State) string {
	var lines []string
	for _, p := range txn.Problems(s) {
		lines = append(lines, "  "+p.Why())
	}
	return strings.Join(lines, "\n")
}

// watchedStore wraps the coordinator's store, and signals on changed after each write. It lets waitForPhaseTwo wait
// without polling.
type watchedStore struct {
	storage.Store
	changed chan struct{}
}

func (s watchedStore) SharesLocks() bool { return storage.SharesLocks(s.Store) }
func (s watchedStore) GroupsLocks() bool { return storage.GroupsLocks(s.Store) }

func (s watchedStore) Submit(b *storage.Batch, done func(error)) error {
	return s.Store.Submit(b, func(err error) {
		done(err)
		select {
		case s.changed <- struct{}{}:
		default:
		}
	})
}

// faultyRequests injects faults into the requests of clients.
type faultyRequests struct {
	*coordinator.Coordinator
	injector *injector
}

// Handle records the run's requests. At the point of the run's fault, it turns a
// commit into a rollback, or fails a registration.
func (f faultyRequests) Handle(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		return f.Coordinator.Handle(from, m, head, func(answer protocol.Message, head map[string]string) {
			if begun, ok := answer.(*protocol.GlobalBeginResult); ok {
				f.injector.noteBegin(begun.XID, m.Name)
			}
			reply(answer, head)
		})
	case *protocol.GlobalCommit:
		if f.injector.isFollowUp(m.XID) {
			break
		}
		var name string
		f.injector.update(func(o *observed) { name = o.names[m.XID] })
		if _, hit := f.injector.reachPoint(commit, name); hit {
			return f.Coordinator.Handle(from, &protocol.GlobalRollback{Global: m.Global}, nil, func(protocol.Message, map[string]string) {
				// The transaction is already rolled back, so the commit gets a genuine refusal.
				go f.Coordinator.Handle(from, m, head, reply)
			})
		}
	case *protocol.BranchRegister:
		if f.injector.isFollowUp(m.XID) {
			break
		}
		f.injector.update(func(o *observed) {
			if m.Type != protocol.TypeAT && m.Type != protocol.TypeXA {
				o.compensated = true // Only the application's own code can undo this work.
			}
		})
		if _, hit := f.injector.reachPoint(registration, branchName(from, m)); hit {
			reply(coordinator.Failed(m, "txtest has failed the registration"), nil)
			return true
		}
	case *protocol.GlobalReport:
		if f.injector.isFollowUp(m.XID) {
			break
		}
		f.injector.update(func(o *observed) {
			if m.Status == protocol.StatusCommitRetrying {
				o.resumed = true // The coordinator will ask the saga's application to continue.
			}
		})
	}
	return f.Coordinator.Handle(from, m, head, reply)
}

// branchName returns the name of a branch in fault descriptions. It uses the first table that the branch locks, or else
// its resource id.
func branchName(from coordinator.Caller, m *protocol.BranchRegister) string {
	name, _, ok := strings.Cut(m.LockKey, ":")
	if !ok {
		name = protocol.HideCredentials(m.ResourceID)
	}
	return fmt.Sprintf("%s (%v, in %s)", name, m.Type, from.ApplicationID)
}

// faultyDispatcher drops responses to phase-two requests, so that the coordinator repeats the requests.
type faultyDispatcher struct {
	coordinator.Dispatcher
	injector *injector
}

func (f faultyDispatcher) Send(resourceID, clientID string, reach txn.Reach, order protocol.Message, timeout time.Duration, done func(protocol.Message, error)) {
	var lost bool
	switch m := order.(type) {
	case *protocol.BranchCommit:
		lost = !f.injector.isFollowUp(m.XID) && f.injector.dropsResponse(m.BranchID)
	case *protocol.BranchRollback:
		lost = !f.injector.isFollowUp(m.XID) && f.injector.dropsResponse(m.BranchID)
	}
	f.Dispatcher.Send(resourceID, clientID, reach, order, timeout, func(answer protocol.Message, err error) {
		if lost {
			answer = nil
			err = errors.New("txtest has lost the answer")
		}
		done(answer, err)
	})
}
