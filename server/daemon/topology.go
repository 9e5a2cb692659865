package daemon

import "github.com/qiao-tx/qiao/server/gateway"

// topology returns the servers that clients may use, and their leader. It reads only memory, because
// gateway.Config.Topology must not block.
func (s *coordinatorServer) topology() gateway.Topology {
	t := gateway.Topology{Self: s.address, Term: 1}
	switch {
	case s.node != nil:
		role := s.node.Role()
		t.Term = role.Term
		for _, m := range s.node.Members() {
			t.Nodes = append(t.Nodes, m.Address)
			if m.Name == role.Leader && !role.LeaseExpired {
				t.Leader = m.Address
			}
		}
	case s.nodes != nil:
		t.Shared = true
		for _, n := range s.nodes() {
			t.Nodes = append(t.Nodes, n.Address)
		}
	default:
		t.Nodes = []string{s.address}
		t.Leader = s.address
	}
	return t
}
