package differential

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// coordinator is a fake coordinator. It serves one resource and one global transaction at a time, so it eventually
// grants every lock.
type coordinator struct {
	mu       sync.Mutex
	resource rm.Resource
	branches []rm.Branch
	locks    map[string]bool // table:key
	lastID   int64

	// holders maps each local transaction with a reservation to whether it has waited for that reservation.
	holders map[string]bool
	// The rest is set by contend.
	dice         *rand.Rand
	stats        *lockStatistics
	reserveFirst bool
}

// lockStatistics counts the reservations, and the attempts that were refused and then waited for their rows.
type lockStatistics struct{ reserved, refusedReservations, refusedRegistrations, waits int }

func (st lockStatistics) check(t *testing.T, schemas int) {
	t.Logf("%d reservations; restarts after %d refused reservations and %d refused registrations; %d waits",
		st.reserved, st.refusedReservations, st.refusedRegistrations, st.waits)
	if schemas >= 5 && min(st.reserved, st.refusedReservations, st.refusedRegistrations) == 0 {
		t.Error("the cases have not met every way to reserve rows and to restart")
	}
	// About one statement in thirty has SKIP LOCKED, and runs again without a wait.
	if refused := st.refusedReservations + st.refusedRegistrations; st.waits > refused || st.waits < refused*9/10 {
		t.Error("each refused attempt must wait for its rows once, unless it skips them")
	}
}

// contend makes the coordinator refuse some first attempts, as if another transaction held their rows. AT must then
// roll the statement back and run it again. For every third seed, the coordinator behaves like a node on a shared
// store.
func (c *coordinator) contend(t *testing.T, seed uint64, stats *lockStatistics) {
	c.dice = rand.New(rand.NewPCG(seed, 0))
	c.stats = stats
	c.reserveFirst = seed%3 == 0
	t.Cleanup(func() {
		if len(c.holders) > 0 && !t.Failed() {
			t.Errorf("%d local transactions have ended and kept their reservations", len(c.holders))
		}
	})
}

var errTaken = &rm.LockConflict{Holder: "127.0.0.1:8091:0", Message: "the test refuses this attempt"}

func (c *coordinator) Reservations() (supported, bypassed bool) { return c.dice != nil, c.reserveFirst }

func (c *coordinator) ReserveLocks(_ context.Context, r rm.Reservation) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	waited := c.holders[r.Holder]
	switch {
	case r.HoldsLocks: // the local transaction cannot restart, so it is not refused
	case r.Wait > 0:
		c.stats.waits++
		waited = true
	case !waited && c.dice.IntN(3) == 0:
		c.stats.refusedReservations++
		return errTaken
	}
	if c.holders == nil {
		c.holders = map[string]bool{}
	}
	c.stats.reserved++
	c.holders[r.Holder] = waited
	return nil
}

func (c *coordinator) ReleaseLocks(_ context.Context, r rm.Reservation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.holders, r.Holder)
}

func (*coordinator) AwaitLocks(context.Context, string, protocol.BranchType, string, string, time.Duration) error {
	return nil
}

func (c *coordinator) RegisterResource(_ context.Context, r rm.Resource) error {
	c.resource = r
	return nil
}

func (c *coordinator) RegisterBranch(_ context.Context, r rm.Registration) (int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, reserved := c.holders[r.RequestKey]
	delete(c.holders, r.RequestKey)
	if c.dice != nil && !reserved && !r.HoldsLocks && r.LockKey != "" && c.dice.IntN(3) == 0 {
		c.stats.refusedRegistrations++
		return 0, errTaken
	}
	for group := range strings.SplitSeq(r.LockKey, ";") {
		table, keys, _ := strings.Cut(group, ":")
		for key := range strings.SplitSeq(keys, ",") {
			c.locks[table+":"+key] = true
		}
	}
	c.lastID++
	c.branches = append(c.branches, rm.Branch{
		XID: r.XID, ID: c.lastID, Type: r.Type, ResourceID: r.ResourceID, ApplicationData: r.ApplicationData,
	})
	return c.lastID, nil
}

func (*coordinator) ReportBranch(context.Context, rm.Report) error { return nil }

func (*coordinator) CheckLocks(context.Context, string, protocol.BranchType, string, string) error {
	return nil
}

// takeBranches returns the branches registered since the last call.
func (c *coordinator) takeBranches() (branches []rm.Branch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	branches, c.branches = c.branches, nil
	return branches
}
