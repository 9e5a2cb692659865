// Package links is the Raft transport: it carries messages and snapshots between the nodes of a cluster. Package
// storage/replica uses it to connect the Raft nodes of storage/quorum.
//
// Each node dials every other node and sends its messages over that connection, so two nodes have one connection for
// each direction. A connection starts with a handshake in which both ends identify themselves ([Hello]). The package
// also tracks which nodes are reachable. It drops messages rather than block a sender, because Raft tolerates their
// loss.
//
// Start reading at [Links]. The sending side is in link.go, the handshake in hello.go, and the transfer of snapshots in
// snapshot.go.
package links
