package storage

// Node describes one of several coordinators that share a store.
type Node struct {
	// Worker is the node's worker id, from 0 to 1023. It is a part of each id that the node generates.
	Worker int
	// Address is the host:port at which clients and the other nodes reach the node.
	Address string
	// Name is the node's name in a Raft cluster. It is empty with other stores.
	Name string
}

// Shared is a Store that several coordinators use at once.
type Shared interface {
	Store

	// Nodes lists the live nodes, including this node, ordered by worker id. The result comes from a cache, and is at
	// most a few seconds old.
	Nodes() []Node
}
