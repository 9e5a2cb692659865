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
	// keepAliveEvery is the interval between keep-alives. A transaction that ends sooner causes no keep-alive.
	keepAliveEvery = 500 * time.Millisecond
	// xidsPerKeepAlive limits the XIDs in one request, so that they fit into the head map.
	xidsPerKeepAlive = 100
)

// leases tracks the open transactions that need keep-alives. The coordinator rolls such a transaction back if its
// keep-alives stop, because its initiator has probably died. See LiveInitiators.
type leases struct {
	mu   sync.Mutex
	open []lease
}

// lease is a transaction that needs keep-alives until its ended channel is closed.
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

// dueXIDs removes the transactions that have ended, and returns the XIDs of the transactions that have been open for at
// least keepAliveEvery.
func (s *leases) dueXIDs() (xids []string) {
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

// keepAlive renews the leases until ctx ends. It sends each keep-alive to every Qiao node, so that an unreachable node
// causes no delay.
func (c *Client) keepAlive(ctx context.Context) {
	for sleep(ctx, keepAliveEvery) {
		if len(c.leases.dueXIDs()) == 0 {
			continue
		}
		// If no node responds, reconnect at once. The connections' own idle timeout
		// (readIdle) is longer than the leases.
		anyResponsive := c.pool.find(func(l *link) bool { return !l.unresponsive() }) != nil
		if !anyResponsive {
			for _, l := range c.pool.qiaoLinks() {
				l.conn.Close(errUnresponsive)
			}
		}
		if _, err := c.pool.pick(ctx, criteria{}); err != nil { // Waiting in pick also shortens the reconnect backoff.
			return
		}
		for xids := range slices.Chunk(c.leases.dueXIDs(), xidsPerKeepAlive) {
			// A keep-alive travels in the headers of an empty lock query. Its
			// response is ignored.
			head := ext.KeepAlive{XIDs: strings.Join(xids, " ")}.Head()
			for _, l := range c.pool.qiaoLinks() {
				l.conn.Ask(&protocol.GlobalLockQuery{}, head, ext.GoneAfter, func(rpc.Response, error) {})
			}
		}
	}
}

// qiaoLinks returns the links (connections) to Qiao's nodes.
func (p *pool) qiaoLinks() []*link {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.links), func(l *link) bool { return !l.isQiao() })
}
