// Package xds finds coordinators through a control plane that speaks xDS, such as Istio's.
//
// Create a [Registry] with [New], pass it as client.Config.Resolver, and close it after the client. It watches the
// endpoints of one cluster (EDS) over an aggregated stream, and needs the bootstrap file that Istio's agent writes
// for gRPC. Servers do not register: the control plane knows them from Kubernetes or from a ServiceEntry.
//
// grpc-go has an xDS client, but only for its own connections. The stream here asks for one kind of resource and never for
// listeners, routes or clusters: Istio makes routes only for ports whose protocol is HTTP, while it has the endpoints of
// every port.
package xds
