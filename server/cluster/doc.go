// Package cluster connects the coordinator nodes that share a store.
//
// A client may be connected to one node while another node decides its transaction. Each node therefore has a [Mesh],
// which opens a link to every other node and accepts their links. A node uses its links on behalf of its clients: it
// announces their resource managers, receives phase-two requests for them, and forwards their requests. This package
// does not decide membership or leadership. Start reading at mesh.go; link.go and announce.go implement the dialing
// side of a link, and inbound.go the accepting side.
//
// A link is an ordinary Seata protocol connection to the other node's port, on which the dialing node acts as a client.
// The head map (the key-value header of a frame) identifies the real client that a message is about. The keys below are
// constants of package protocol:
//
//	Message                  Sent by   Purpose and keys
//	RegisterTM               dialer    opens the link: HeadNode, HeadMeant, HeadMember
//	RegisterRM               dialer    announces a resource manager or more resources: HeadChannel, HeadAddress, HeadDatabases
//	UnregisterRM             dialer    removes resources, or the resource manager if it lists none: HeadChannel
//	BranchCommit, -Rollback  acceptor  a phase-two request for one of the dialer's clients: HeadChannel
//	the response to it       dialer    has HeadUndelivered if the client did not respond
//	any other request        dialer    forwarded for a client: HeadClient, HeadGroup
//
// A node announces only clients that are directly connected to it, and never passes a message from one link on to
// another link. So messages cannot loop.
package cluster
