// Package consul finds the coordinator's nodes in Consul. The nodes register there, so your services need no list of
// addresses. This is Seata's registry of type consul.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := consul.New(consul.Config{Address: "127.0.0.1:8500"})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// [FromFile] reads the registry's [Config] from Seata's configuration files. [Registry.Centre] returns the
// configuration centre in Consul's key/value store, for client.FromCentre. See docs/discovery.md.
//
// # How nodes are listed
//
// Each node is an instance of a service that has the name of the node's cluster. The names are the same as in Seata's
// Java code (org.apache.seata.discovery.registry.consul.ConsulRegistryServiceImpl and
// org.apache.seata.config.consul.ConsulConfiguration), so both the coordinator and the services may be Java.
//
// The health check differs, although clients see no difference. A Java node asks Consul to connect to it periodically.
// A Qiao node renews a TTL check instead, because Consul may not be able to reach the node, and because a process that
// hangs still accepts connections.
package consul
