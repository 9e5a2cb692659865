// Package lead routes requests to the leader of a Raft cluster, or to the elected node of a shared store, so that a client can connect to any node.
//
// Each node has a [Router] between its gateway and the coordinator. While the node is the leader, the Router runs a
// coordinator, a new one for each term. Otherwise it forwards requests to the leader, holds them for a while if there
// is no leader, and retries those for which that is safe. The election itself is the store's job.
//
// Start with [Router.Handle] and [Router.Run] in router.go.
package lead
