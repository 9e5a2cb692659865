// Package namingserver finds the coordinator's nodes in Seata's own naming server. The nodes register there, so your
// services need no list of addresses. This is Seata's registry of type seata.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := namingserver.New(namingserver.Config{Servers: []string{"naming.internal:8081"}})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// [FromFile] reads the registry's [Config] from Seata's configuration files. See docs/discovery.md.
//
// # How nodes are listed
//
// A client asks for the nodes of its transaction service group (Config.Group). The naming server knows which cluster
// serves each group, so clients need no service.vgroupMapping. It learns that from the nodes: every few seconds, each
// node reports its address and the groups that are mapped to its cluster.
//
// Naming servers do not share their data. So a node registers with all of them, and a client can ask any of them.
//
// The package calls the HTTP API in the same way as Seata's Java code
// (org.apache.seata.discovery.registry.namingserver.NamingserverRegistryServiceImpl), so both the coordinator and the
// services may be Java.
package namingserver
