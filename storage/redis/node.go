package redis

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// ErrLeaseLost means that another coordinator has taken this node's worker id, because this node was silent for too
// long. The node must stop. After a restart it takes a new worker id.
var ErrLeaseLost = shared.ErrLeaseLost

// node represents this coordinator among the coordinators that share the Redis. Each of them holds a lease on a worker
// id, which is part of every id that it generates. node implements shared.Leases with lease.lua and nodes.lua.
//
// apply.lua refuses every Batch from a node without a valid lease, so a node that has stalled for a long time cannot
// write. A node may renew an expired lease as long as no other node has taken its worker id. So all nodes continue
// after an outage of Redis.
type node struct {
	*shared.Node
	s *Store
	// token is a random string that identifies this node as the holder of its lease. shortToken is a prefix of token,
	// used in the marks of transactions (see record.mark).
	token, short string
	// leaseWithoutTTL is "1" if Redis may evict keys that have a TTL. The lease is then stored without a TTL, and its
	// expiry time is in keys.leaseExpiries.
	lasting string

	mu sync.Mutex
	// crashed is the highest number seen so far of nodes that have stopped without releasing their worker id.
	crashed int64
	// latest is the highest sequence number of the ids that this node has sent to Redis. It is sent again with each
	// lease operation, in case Redis has lost it.
	latest int64
	// run is the run id of the Redis process that last confirmed the lease.
	run string
}

// join takes the lease on an unused worker id.
func (s *Store) join(ctx context.Context, d Durability) (*node, error) {
	n := &node{s: s, token: rand.Text()}
	if d.evictsLeases() {
		n.lasting = "1"
	}
	n.short = n.token[:8]
	n.Node = shared.NewNode(shared.Config{Server: "Redis", Address: s.cfg.Node, Lease: s.cfg.Lease, Logger: s.cfg.Logger}, n)
	return n, n.Join(ctx)
}

// Twins implements shared.Leases.
func (n *node) Twins(ctx context.Context) (count int, err error) {
	live, err := n.Live(ctx)
	for _, other := range live {
		if other.Address == n.s.cfg.Node {
			count++
		}
	}
	return count, err
}

// Used implements shared.Leases.
func (n *node) Used(ctx context.Context) (map[int]bool, error) {
	live, err := n.Live(ctx)
	used := make(map[int]bool, len(live))
	for _, other := range live {
		used[other.Worker] = true
	}
	return used, err
}

// These are results of lease.lua. leaseOthers means that the worker id belongs to another node. leaseLast means that
// the id was not released, because this is the last node.
const (
	leaseOthers  = 0
	leaseTakenUp = 2 // the lease had expired, and was renewed
	leaseLast    = 3
)

// runLeaseScript runs an operation of lease.lua for a worker id: "take" acquires the lease, "keep" renews it, "leave"
// releases it, and "part" releases it unless this is the last node.
func (n *node) lease(ctx context.Context, what string, worker int) (answer int64, err error) {
	n.mu.Lock()
	latest := n.latest
	n.mu.Unlock()
	k := n.s.keys
	run := n.s.server.runID()
	reply, err := n.s.server.eval(ctx, leaseScript, k.lease(worker), what, k.workers(), strconv.Itoa(worker), n.token, n.s.cfg.Node,
		strconv.FormatInt(n.s.cfg.Lease.Milliseconds(), 10), k.ids(), latestText(latest), k.ends(), n.lasting)
	if err != nil {
		return 0, err
	}
	answer, ok := reply.(int64)
	if !ok {
		return 0, fmt.Errorf("%w: lease.lua answered with %T", ErrDamaged, reply)
	}
	if answer != leaseOthers {
		n.mu.Lock()
		n.run = run
		n.mu.Unlock()
	}
	return answer, nil
}

func latestText(latest int64) string {
	if latest == 0 {
		return ""
	}
	return strconv.FormatInt(latest, 10)
}

// recordIDs records the sequence numbers of the new ids in b (see node.latestSequence).
func (n *node) used(next *record, b *storage.Batch) {
	latest := int64(0)
	if b.Revision == 0 {
		latest = sequenceOf(next.Global.ID)
	}
	for i := range b.Add {
		latest = max(latest, sequenceOf(b.Add[i].ID))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latest = max(n.latest, latest)
}

// Take implements shared.Leases.
func (n *node) Take(ctx context.Context, worker int) (bool, error) {
	answer, err := n.lease(ctx, "take", worker)
	return err == nil && answer != leaseOthers, err
}

// Renew implements shared.Leases.
func (n *node) Renew(ctx context.Context) error {
	answer, err := n.lease(ctx, "keep", n.WorkerID())
	if err != nil {
		return err
	}
	if answer == leaseOthers {
		answer, err = n.retake(ctx)
		if err != nil {
			return err
		}
	}
	switch {
	case answer == leaseOthers:
		return fmt.Errorf("%w: worker id %d", ErrLeaseLost, n.WorkerID())
	case answer == leaseTakenUp:
		n.s.cfg.Logger.Warn("the lease of this node's worker id had expired, or Redis had lost it; the node has renewed it, as no other node has the id", "worker", n.WorkerID())
	}
	return nil
}

// retake is called when Redis names another node as the last holder of this node's worker id. If Redis has restarted or
// failed over since the last renewal, that may only be outdated data. In that case retake tries to take the id again,
// unless another live node has this node's address.
func (n *node) retake(ctx context.Context) (answer int64, err error) {
	n.mu.Lock()
	same := n.run == n.s.server.runID()
	n.mu.Unlock()
	if same {
		return leaseOthers, nil
	}
	twins, err := n.Twins(ctx)
	if err != nil {
		return leaseOthers, err
	}
	if twins > 0 {
		return leaseOthers, nil
	}
	return n.lease(ctx, "take", n.WorkerID())
}

// Live implements shared.Leases.
func (n *node) Live(ctx context.Context) ([]storage.Node, error) {
	reply, err := n.s.server.eval(ctx, nodesScript, n.s.keys.workers(), n.s.keys.leases(), n.s.keys.ends(),
		strconv.FormatInt(time.Now().UnixMilli(), 10))
	if err != nil {
		return nil, err
	}
	list, _ := reply.([]any)
	if len(list) == 0 {
		return nil, fmt.Errorf("%w: nodes.lua answered with %T", ErrDamaged, reply)
	}
	crashed, _ := list[0].(int64)
	n.mu.Lock()
	n.crashed = max(n.crashed, crashed)
	n.mu.Unlock()
	found, err := pairs(list[1:])
	if err != nil {
		return nil, err
	}
	live := make([]storage.Node, 0, len(found))
	for worker, address := range found {
		id, err := strconv.Atoi(worker)
		if err != nil {
			return nil, fmt.Errorf("%w: worker %q in %s", ErrDamaged, worker, n.s.keys.workers())
		}
		live = append(live, storage.Node{Worker: id, Address: address})
	}
	slices.SortFunc(live, func(a, b storage.Node) int { return a.Worker - b.Worker })
	return live, nil
}

// Tend implements shared.Leases.
func (n *node) Tend(ctx context.Context) error { return n.s.recheckDamaged(ctx) }

// leave releases the worker id.
func (n *node) leave() error {
	_, err := n.giveBack("leave")
	return err
}

// leaveUnlessLast releases the worker id, unless this is the last node, which needs its lease for the handover. If all
// nodes stop at the same moment, exactly one of them is the last.
func (n *node) leaveUnlessLast() (last bool, err error) { return n.giveBack("part") }

// release runs an operation of lease.lua that releases the worker id, "leave" or "part".
func (n *node) giveBack(how string) (last bool, err error) {
	if n.Err() != nil {
		return false, nil // the worker id belongs to another node
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	answer, err := n.lease(ctx, how, n.WorkerID())
	if err != nil {
		return false, fmt.Errorf("give worker id %d back: %w", n.WorkerID(), err)
	}
	return answer == leaseLast, nil
}
