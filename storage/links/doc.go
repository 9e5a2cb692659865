// Package links is the Raft transport: it carries messages and snapshots between nodes, with a connection for each
// direction. It tracks which nodes are reachable, and their identities. It drops messages rather than block a sender.
package links
