package cluster

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// suspectAfter is the silence of a link after which it may be losing keep-alives. It is well below ext.GoneAfter.
const suspectAfter = 2500 * time.Millisecond

// RelayKeepAlive passes a client's keep-alive on to all other nodes: on a shared store, any of them may have the lease.
func (m *Mesh) RelayKeepAlive(from coordinator.Caller, e ext.KeepAlive) {
	for _, node := range m.cfg.Nodes() { // there is no link to this one
		m.Forward(node.Address, from, &protocol.GlobalLockQuery{}, e.Head(), func(protocol.Message, ext.Head, error) {})
	}
}

// MissesKeepAlives reports whether a listed node may have clients of which this one does not hear, because it is of an
// earlier release or its link is down.
func (m *Mesh) MissesKeepAlives() bool {
	nodes := m.cfg.Nodes()
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, node := range nodes {
		g := m.guests[node.Address]
		if node.Address != m.cfg.Address && (g == nil || !g.can.Has(ext.CanKeepAlive) || g.conn.Unheard() >= suspectAfter) {
			return true
		}
	}
	return false
}
