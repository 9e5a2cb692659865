// Package zookeeper finds the coordinator's nodes in ZooKeeper. The nodes register there, so your services need no list
// of addresses. This is Seata's registry of type zk.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := zookeeper.New(zookeeper.Config{Servers: []string{"zk.internal:2181"}})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// [FromFile] reads the registry's [Config] from Seata's configuration files. [Registry.Centre] returns the
// configuration centre in the same ZooKeeper, for client.FromCentre. See docs/discovery.md.
//
// # How nodes are listed
//
// Each node creates an ephemeral znode. For example, a node at 10.0.0.1:8091 in the cluster "default" has the path
// /registry/zk/default/10.0.0.1:8091. The paths are the same as in Seata's Java code
// (org.apache.seata.discovery.registry.zk.ZookeeperRegisterServiceImpl), so both the coordinator and the services may
// be Java.
package zookeeper
