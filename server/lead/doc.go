// Package lead routes requests to the leader of a cluster, whichever node a client is connected to.
//
// While this node leads, it runs a coordinator, a new one for each leadership. Otherwise it forwards requests, holds
// them for a while if there is no leader, and retries those for which that is safe. The store elects the leader.
package lead
