// Package rpc is one connection that speaks Seata's protocol, on either side.
//
// A [Conn] matches responses to requests, passes incoming requests to a handler, coalesces writes, and detects a dead
// peer. Registration and reconnection are up to its users, client and server/gateway.
//
// A Conn has three goroutines. The reader decodes frames, resolves answers and
// calls the handler. The writer sends whatever has been queued since its last
// write with one write: senders encode straight into that queue. The ticker
// ends overdue calls, sends heartbeats and closes an idle connection.
package rpc
