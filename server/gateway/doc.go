// Package gateway is the coordinator's network front end. It serves clients, other nodes and HTTP on a single port.
//
// It recognizes Seata's protocol, gRPC and HTTP by a connection's first bytes, registers clients, passes each request
// to the coordinator, and adapts the response to the client's version. It also does admission control, and serves
// health checks and metrics. Package daemon creates the [Server].
//
// To follow a request, read Server.serve in server.go, session.handle in session.go, Server.request in limits.go, and
// Server.Pass in begin.go. The algorithm for admission control is in admission.go.
package gateway
