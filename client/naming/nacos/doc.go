// Package nacos finds the coordinator's nodes in Nacos 2.0 or later. The nodes register there, so your services need no
// list of addresses. This is Seata's registry of type nacos.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := nacos.New(nacos.Config{Servers: []string{"nacos.internal:8848"}})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// [FromFile] reads the registry's [Config] from Seata's configuration files. [Registry.Centre] returns the
// configuration centre in the same Nacos, for client.FromCentre. See docs/discovery.md.
//
// # How nodes are listed
//
// By default, each node is an ephemeral instance of the service seata-server, in the group DEFAULT_GROUP and the
// cluster "default". Nacos lists the node for as long as its connection is open. The names are the same as in Seata's
// Java code (org.apache.seata.discovery.registry.nacos.NacosRegistryServiceImpl), so both the coordinator and the
// services may be Java.
//
// # Design notes
//
// The package speaks the gRPC protocol of Nacos's own clients, which is JSON inside one kind of protobuf message. Nacos
// 2.x and 3.x serve it. Instances that registered over HTTP, as nacos-client 1.4 in Seata does, appear in the same
// lists.
//
// Nacos's HTTP API is not suitable. Nacos 3.2 dropped the version that 1.x and 2.x have, the API has no notifications,
// and an instance outlives a killed node by half a minute.
//
// The package does not use nacos-sdk-go either. That library would link 55 packages, most of them for Alibaba's cloud.
// Its generated messages also register names without a package ("Payload", "Metadata") for the whole process.
package nacos
