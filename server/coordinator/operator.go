package coordinator

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/server/advice"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// parked knows the transactions that wait for an operator.
type parked struct {
	mu    sync.Mutex
	xids  map[string]parkedTransaction
	alarm Alarm
	// checked is when they were last looked at: others may have put them right.
	checked time.Time
	// nodes are those on the store, whose transactions this one knows or will hear of from them.
	nodes []storage.Node
	// inheriting: transactions are looked for of which only a node knew that has gone.
	inheriting bool
}

// parkedTransaction is what the log says about one. Either field may be empty.
type parkedTransaction struct{ key, reason string }

const (
	// maxParked caps the transactions that are remembered.
	maxParked = 100_000
	// checkParkedEvery is how often they are looked at, some at a time.
	checkParkedEvery = 30 * time.Second
	checkParkedMax   = 100
)

// found notes a transaction of the store if it waits for an operator, and reports whether it does.
func (p *parked) found(s *storage.State) bool {
	if !txn.Parked(s) {
		return false
	}
	p.add(s.XID, s.Global.BusinessKey(), s.Global.Evidence)
	return true
}

func (p *parked) add(x, key, reason string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.xids) < maxParked {
		p.xids[x] = parkedTransaction{key: key, reason: reason}
	}
}

// markLogged is for a transaction of which the log has just had a line of its own.
func (p *parked) markLogged(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.alarm.Ring(now)
}

func (p *parked) remove(x string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.xids, x)
}

func (p *parked) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.xids)
}

// toCheck returns some of the transactions when it is time to look at them.
func (p *parked) toCheck(now time.Time) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.xids) == 0 || now.Sub(p.checked) < checkParkedEvery {
		return nil
	}
	p.checked = now
	var some []string
	for x := range p.xids { // in no order, so that each has its turn
		if some = append(some, x); len(some) == checkParkedMax {
			break
		}
	}
	slices.Sort(some)
	return some
}

// checkParked forgets transactions that an operator, or another node, has put right.
func (c *Coordinator) checkParked(now time.Time) {
	some := c.parked.toCheck(now)
	if len(some) == 0 {
		return
	}
	c.query(func(ctx context.Context) {
		for _, x := range some {
			s, err := c.cfg.Store.Load(ctx, x)
			if err == nil && !txn.Parked(&s) {
				c.parked.remove(x)
			} else if err != nil && !errors.Is(err, storage.ErrDamaged) {
				return
			}
		}
	})
}

// inherit finds what waits for an operator when another node of the store has gone: perhaps only that one knew of it.
func (c *Coordinator) inherit() {
	store, together := c.cfg.Store.(storage.Shared)
	if !together {
		return
	}
	p, nodes := &c.parked, store.Nodes()
	p.mu.Lock()
	gone := slices.ContainsFunc(p.nodes, func(n storage.Node) bool { return !slices.Contains(nodes, n) })
	begins := gone && !p.inheriting
	switch {
	case begins:
		p.inheriting = true
	case !gone:
		p.nodes = nodes
	}
	p.mu.Unlock()
	if !begins {
		return
	}
	c.runAsync(func(ctx context.Context) {
		err := c.cfg.Store.Scan(ctx, 0, func(s storage.State) bool { p.found(&s); return true })
		p.mu.Lock()
		defer p.mu.Unlock()
		p.inheriting = false
		if err == nil || errors.Is(err, storage.ErrDamaged) { // else it is tried again
			p.nodes = nodes
		}
	})
}

// logParked logs that transactions wait for an operator, and that none does any more.
func (c *Coordinator) logParked(now time.Time) {
	p := &c.parked
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case len(p.xids) > 0:
		if p.alarm.Ring(now) {
			x := slices.Min(slices.Collect(maps.Keys(p.xids)))
			c.cfg.Logger.Error("global transactions wait for an operator", "transactions", len(p.xids), "xid", x,
				"reason", redact.Text(txn.Reason(p.xids[x].reason)), "see", advice.ListStuck, "business_key", p.xids[x].key)
		}
	case p.alarm.End():
		c.cfg.Logger.Info("no global transaction waits for an operator any more")
	}
}
