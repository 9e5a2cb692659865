// Package daemon assembles and runs a complete coordinator process. The command "qiao server" is a thin layer over it.
//
// [Run] opens the store, creates the coordinator, and serves clients, other nodes and the HTTP API on one port. At
// shutdown it stops these components in reverse order. The caller supplies the stores and service registries through
// [Parts], so a program links only the implementations that it needs.
//
// A server runs in one of three ways: alone, as a node of a Raft cluster with the embedded store, or as one of several
// nodes that share a database or Redis. Start reading at Run in run.go. The shutdown sequence is in stop.go, and the
// setup of a Raft cluster in cluster.go.
package daemon
