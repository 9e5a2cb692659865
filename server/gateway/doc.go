// Package gateway is the server's one port.
//
// It recognizes Seata's protocol, gRPC and HTTP by a connection's first bytes, registers clients, passes each request
// to the coordinator, and adapts the response to the client's version. It also does admission control, and serves
// health checks and metrics.
package gateway
