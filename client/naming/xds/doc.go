// Package xds finds the coordinator's nodes through a service mesh's control plane that speaks xDS, such as Istio's.
// The nodes do not register themselves: the control plane knows them from Kubernetes or from a ServiceEntry.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := xds.New(xds.Config{Cluster: "outbound|8091||qiao.seata.svc.cluster.local"})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// The Registry needs the bootstrap file that Istio's agent writes for gRPC: see [Config]. It watches the endpoints of
// one cluster (EDS) over an aggregated stream.
//
// # Design notes
//
// grpc-go has an xDS client, but only for its own connections. This package asks only for endpoints, and never for
// listeners, routes or clusters. The reason is that Istio creates routes only for ports whose protocol is HTTP, but has
// endpoints for every port.
package xds
