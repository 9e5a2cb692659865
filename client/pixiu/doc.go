// Package pixiu is a filter for Apache Dubbo-go-Pixiu, a gateway from HTTP to Dubbo, Triple and HTTP: for each route it
// begins a global transaction and decides it by the service's answer, or passes on the one that a request brings.
//
// Call [Register] before Pixiu starts, as gateway/main.go does, and add the HTTP filter dgp.filter.http.qiao with a
// [Config] to Pixiu's configuration. This is a separate module, since Pixiu has many dependencies.
//
// docs/gateways.md is its manual.
package pixiu
