// Package cluster joins coordinators that share a store.
//
// A [Mesh] keeps a link to each other node, and accepts theirs. Over a link a node acts for its own clients: it
// announces their resource managers, relays phase-two requests to them, and forwards their requests. Membership and
// leadership are decided elsewhere.
//
// A link is an ordinary connection of Seata's protocol to the other node's port,
// and the node at its near end is a client there that speaks for its own clients.
// Whom a message is about, its head map says:
//
//	RegisterTM             to the far end   opens the link: HeadNode, HeadMeant, HeadMember
//	RegisterRM             to the far end   a resource manager, or news of resources: HeadChannel, HeadAddress, HeadDatabases
//	UnregisterRM           to the far end   resources go, or without any the resource manager: HeadChannel
//	BranchCommit, -Rollback  to the near end  a phase-two request: HeadChannel
//	its answer             to the far end   HeadUndelivered, when it is none
//	any request            to the far end   of a client: HeadClient, HeadGroup
//
// A node announces only clients that are connected to it, and what comes in over a
// link is never sent on over another one: nothing goes in circles.
package cluster
