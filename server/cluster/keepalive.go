package cluster

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// suspectAfter is how long a link may be silent before this node assumes that it is missing keep-alives. It is well
// below ext.GoneAfter, after which missing keep-alives cause a rollback.
const suspectAfter = 2500 * time.Millisecond

// RelayKeepAlive forwards a client's keep-alive to all other nodes. A keep-alive is
// a periodic message that shows that the service that began a transaction is still
// running. If keep-alives stop, the transaction is rolled back early. On a shared
// store, any node may be the one that watches for them.
func (m *Mesh) RelayKeepAlive(from coordinator.Caller, keepAlive ext.KeepAlive) {
	for _, node := range m.cfg.Nodes() { // Forward skips this node, which has no link to itself.
		// A keep-alive travels in the head map of an empty lock query. The response
		// is ignored.
		m.Forward(node.Address, from, &protocol.GlobalLockQuery{}, keepAlive.Head(), func(protocol.Message, ext.Head, error) {})
	}
}

// MissesKeepAlives reports whether this node may be missing keep-alives from the clients of another listed node. That
// is the case if the other node's link is down or silent.
func (m *Mesh) MissesKeepAlives() bool {
	nodes := m.cfg.Nodes()
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, node := range nodes {
		if node.Address == m.cfg.Address {
			continue
		}
		g := m.guests[node.Address]
		if g == nil || g.conn.Unheard() >= suspectAfter {
			return true
		}
	}
	return false
}
