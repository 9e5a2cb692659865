// Package zookeeper is Seata's registry in ZooKeeper (type zk): coordinator nodes list themselves
// as ephemeral nodes, and clients find them there. Seata's configuration centre (type zk) is there, too:
// see Registry.Centre.
//
// Create a [Registry] with [New], pass it as client.Config.Resolver, and close it after the client. [FromFile]
// reads its [Config] from Seata's files. The paths are those of Java Seata
// (org.apache.seata.discovery.registry.zk.ZookeeperRegisterServiceImpl), so either end can be Java.
//
// A node at 10.0.0.1:8091 of the cluster "default" has the path /registry/zk/default/10.0.0.1:8091.
package zookeeper
