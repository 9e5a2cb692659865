package client

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

const (
	// keepAliveEvery is the period of keep-alives. A transaction that is shorter causes none.
	keepAliveEvery = 500 * time.Millisecond
	// xidsPerKeepAlive keeps a request within the size of a head map.
	xidsPerKeepAlive = 100
)

// leases are the transactions that the coordinator rolls back unless it hears of them: see tm.Config.RollbackIfGone.
type leases struct {
	mu   sync.Mutex
	open []lease
}

type lease struct {
	xid   string
	since time.Time
	ended <-chan struct{}
}

func (l lease) hasEnded() bool {
	select {
	case <-l.ended:
		return true
	default:
		return false
	}
}

func (s *leases) add(l lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = append(s.open, l)
}

// due returns the transactions that need a keep-alive.
func (s *leases) due() (xids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = slices.DeleteFunc(s.open, lease.hasEnded)
	for _, l := range s.open {
		if time.Since(l.since) >= keepAliveEvery {
			xids = append(xids, l.xid)
		}
	}
	return xids
}

// keepAlive renews the leases until ctx ends. It tells every node, so that one which is cut off costs no time.
func (c *Client) keepAlive(ctx context.Context) {
	for sleep(ctx, keepAliveEvery) {
		if len(c.leases.due()) == 0 {
			continue
		}
		if c.pool.find(func(l *link) bool { return !l.unresponsive() }) == nil {
			for _, l := range c.pool.qiaoLinks() { // to wait for readIdle would outlast the leases
				l.conn.Close(errUnresponsive)
			}
		}
		if _, err := c.pool.pick(ctx, criteria{}); err != nil { // a waiter shortens the back-off of reconnects
			return
		}
		for xids := range slices.Chunk(c.leases.due(), xidsPerKeepAlive) {
			head := ext.KeepAlive{XIDs: strings.Join(xids, " ")}.Head()
			for _, l := range c.pool.qiaoLinks() {
				l.conn.Ask(&protocol.GlobalLockQuery{}, head, ext.GoneAfter, func(rpc.Response, error) {})
			}
		}
	}
}

// qiaoLinks returns the links to Qiao's nodes. One of an earlier release still forwards to its leader.
func (p *pool) qiaoLinks() []*link {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.links), func(l *link) bool { return !l.qiao() })
}
