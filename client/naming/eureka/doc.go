// Package eureka finds the coordinator's nodes in Netflix Eureka. The nodes register there, so your services need no
// list of addresses. This is Seata's registry of type eureka.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := eureka.New(eureka.Config{ServiceURLs: []string{"http://eureka.internal:8761/eureka"}})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// [FromFile] reads the registry's [Config] from Seata's configuration files. See docs/discovery.md.
//
// # How nodes are listed
//
// Each node is an instance of an application that has the name of the node's cluster. The names are the same as in
// Seata's Java code (EurekaRegistryServiceImpl), so both the coordinator and the services may be Java.
package eureka
