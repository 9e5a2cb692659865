package daemon

import (
	"crypto/rand"
	"errors"

	"github.com/qiao-tx/qiao/storage"
)

// renewer is implemented by shared stores that can provide an up-to-date list of their nodes. AfterRenewal calls done
// with the list after this node has next renewed its lease.
type renewer interface {
	AfterRenewal(done func([]storage.Node, error))
}

// identifier returns the function for gateway.Config.Identify, or nil if the store cannot support it. That function
// reports names that identify this coordinator. A client compares the names from several servers to find out whether
// they are nodes of one coordinator.
func (s *coordinatorServer) identifier() func(done func(names []string, err error)) {
	switch {
	case s.node != nil:
		return s.identifyCluster
	case s.nodes == nil:
		// A single server uses a random name for this process. That also distinguishes it from a server that runs on a
		// copy of its data directory.
		name := rand.Text()
		return func(done func([]string, error)) { done([]string{name}, nil) }
	}
	store, ok := s.store.(renewer)
	if !ok {
		return nil
	}
	// On a shared store, the names are the addresses of the nodes. Each node renews its lease before it lists the
	// nodes, so of two nodes on one store, at least one sees the other.
	return func(done func([]string, error)) {
		store.AfterRenewal(func(nodes []storage.Node, err error) {
			var addresses []string
			for _, node := range nodes {
				addresses = append(addresses, node.Address)
			}
			done(addresses, err)
		})
	}
}

// identifyCluster identifies a Raft cluster by the random name of its log. It fails if this node knows of no leader. A
// node without a leader begins no transactions, and may be left over from an earlier cluster.
func (s *coordinatorServer) identifyCluster(done func(names []string, err error)) {
	log := s.node.Identity().Log
	if log == "" || s.node.Role().Leader == "" {
		done(nil, errors.New("this node knows of no leader of the cluster"))
		return
	}
	done([]string{log}, nil)
}
