// Package peers keeps the registry of connected clients (transaction managers and resource managers), at this node and
// at other nodes.
//
// The [Registry] records which resources each client connection, called a channel, serves. The coordinator uses it to
// choose the channel for a phase-two request, following Seata's fallback rules. It also notifies watchers when local
// channels change, and detects resource IDs that refer to the same database. Start reading at [Registry].
package peers
