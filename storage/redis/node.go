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

// ErrLeaseLost: another coordinator has this one's worker id, as this one was silent
// for too long. It must not go on; started again it takes a new one.
var ErrLeaseLost = shared.ErrLeaseLost

// node is this coordinator among those on Redis. Every Batch is refused by Redis itself unless it has the lease, so
// that a node that stalled for long writes nothing. As long as nobody has taken the worker id it may take the lease up
// again: when Redis was away for everybody, all nodes go on afterwards.
type node struct {
	*shared.Node
	s *Store
	// token is this node's alone, and short, a part of it, in the marks it leaves.
	token, short string
	// lasting is "1" where Redis evicts leases that have a time to live.
	lasting string

	mu sync.Mutex
	// crashed is how many nodes had ended without giving their worker id back, when they
	// were most.
	crashed int64
	// latest is the highest sequence of an id that this node has given to Redis: should
	// Redis lose it, it is told again.
	latest int64
	// run is the Redis process that had the lease last.
	run string
}

// join takes a worker id that nobody uses, and holds it.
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

// Answers of lease.lua.
const (
	leaseOthers  = 0
	leaseTakenUp = 2 // it had ended
	leaseLast    = 3
)

// lease runs lease.lua.
func (n *node) lease(ctx context.Context, what string, worker int) (answer int64, err error) {
	n.mu.Lock()
	latest := n.latest
	n.mu.Unlock()
	k, run := n.s.keys, n.s.server.runID()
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

// used notes the ids that a Batch is about to use.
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
	if err == nil && answer == leaseOthers {
		answer, err = n.retake(ctx)
	}
	switch {
	case err != nil:
		return err
	case answer == leaseOthers:
		return fmt.Errorf("%w: worker id %d", ErrLeaseLost, n.WorkerID())
	case answer == leaseTakenUp:
		n.s.cfg.Logger.Warn("the lease of this node's worker id had expired, or Redis had lost it; the node has renewed it, as no other node has the id", "worker", n.WorkerID())
	}
	return nil
}

// retake takes the worker id again if Redis names another node as its last holder only because it has become another process, which knows an
// earlier state.
func (n *node) retake(ctx context.Context) (answer int64, err error) {
	n.mu.Lock()
	same := n.run == n.s.server.runID()
	n.mu.Unlock()
	if same {
		return leaseOthers, nil
	}
	if twins, err := n.Twins(ctx); err != nil || twins > 0 {
		return leaseOthers, err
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

// leave gives the worker id back.
func (n *node) leave() error {
	_, err := n.giveBack("leave")
	return err
}

// leaveUnlessLast gives the worker id back unless this is the last node. Of several that go at the same
// moment one is the last.
func (n *node) leaveUnlessLast() (last bool, err error) { return n.giveBack("part") }

func (n *node) giveBack(how string) (last bool, err error) {
	if n.Err() != nil {
		return false, nil // it is another's
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	answer, err := n.lease(ctx, how, n.WorkerID())
	if err != nil {
		return false, fmt.Errorf("give worker id %d back: %w", n.WorkerID(), err)
	}
	return answer == leaseLast, nil
}
