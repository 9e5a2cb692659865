// Package api serves the coordinator's HTTP API. It has three parts:
//
//   - The operator API under /api/v2, which the qiao command and the web console use. routes.go lists its endpoints.
//   - The endpoints through which applications run transactions over HTTP, listed in application_routes.go.
//   - An emulation of the API of Seata's console, in seata.go.
//
// The package authorizes each request, validates its input and limits the size of the response. When there are several
// nodes, it forwards a query to the leader or merges the results of all nodes (nodes.go). The request and response
// types are in package server/operator. Start reading at [Server] and its method serve.
package api
