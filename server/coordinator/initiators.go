package coordinator

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/txn"
)

// initiators has a lease for each transaction that is rolled back when its keep-alives stop. Leases are not stored. A
// new leader or a restarted node grants one at the next keep-alive, so it never blames an initiator that is still
// looking for it.
type initiators struct {
	// used spares the mutex while no client asks for leases.
	used atomic.Bool

	mu     sync.Mutex
	leases map[string]initiatorLease
	// listened is the clock of the leases: the time for which this node has been able to hear keep-alives.
	listened time.Duration
	polled   time.Time
}

type initiatorLease struct {
	renewed time.Duration
	// only is txn.Rollback.Only: a lease gives nobody the right to end another application's transaction.
	client, only string
}

const (
	// maxPollGap is the most that counts between two polls. Beyond it this node has stalled, or its clock has jumped.
	maxPollGap = 250 * time.Millisecond
	// maxLeases bounds their memory. Further transactions have only their time-out.
	maxLeases = 1 << 18
)

// renew grants or extends a lease.
func (in *initiators) renew(x string, l initiatorLease) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.used.Swap(true) {
		in.leases = make(map[string]initiatorLease)
	}
	if _, has := in.leases[x]; has || len(in.leases) < maxLeases {
		l.renewed = in.listened
		in.leases[x] = l
	}
}

func (in *initiators) forget(x string) {
	if in.used.Load() {
		in.mu.Lock()
		defer in.mu.Unlock()
		delete(in.leases, x)
	}
}

// expire removes and returns the leases that have run out. A node that may miss keep-alives drops all of them instead.
func (in *initiators) expire(now time.Time, mayMiss bool) map[string]initiatorLease {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.listened += min(max(now.Sub(in.polled), 0), maxPollGap)
	in.polled = now
	if mayMiss {
		clear(in.leases)
	}
	expired := make(map[string]initiatorLease)
	for x, l := range in.leases {
		if in.listened-l.renewed > ext.GoneAfter && len(expired) < maxTicking {
			expired[x] = l
			delete(in.leases, x)
		}
	}
	return expired
}

func (from *Caller) lease() initiatorLease {
	return initiatorLease{client: from.ClientID, only: from.decides()}
}

func (c *Coordinator) keepAlive(from Caller, e ext.KeepAlive, reply Replier) {
	for x := range strings.FieldsSeq(e.XIDs) {
		if _, _, err := xid.Parse(x); err == nil {
			c.initiators.renew(strings.Clone(x), from.lease())
		}
	}
	reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK()}, nil)
}

// rollBackAbandoned asks for the rollbacks that their initiators cannot ask for. Like any such request, it has no effect
// on a transaction that is decided.
func (c *Coordinator) rollBackAbandoned() {
	if !c.initiators.used.Load() {
		return
	}
	mayMiss := c.draining.Load() || c.cfg.MissesKeepAlives != nil && c.cfg.MissesKeepAlives()
	expired := c.initiators.expire(c.cfg.Clock(), mayMiss)
	for _, x := range slices.Sorted(maps.Keys(expired)) { // server/sim needs an order
		l := expired[x]
		cause := fmt.Sprintf("its initiator is gone: nothing was heard from %s for %v", l.client, ext.GoneAfter)
		c.submit(x, txn.Rollback{Only: l.only, Late: true, Cause: cause}, func(_ txn.Reply, err error) {
			if err != nil {
				c.initiators.renew(x, l)
			}
		})
	}
}
