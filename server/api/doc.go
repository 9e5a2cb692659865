// Package api serves the operators' HTTP API under /api/v2, and the API of Seata's console.
//
// It authorizes each request, validates its input and bounds the size of the response. routes.go lists the paths.
package api
