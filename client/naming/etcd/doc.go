// Package etcd is Seata's registry in etcd (type etcd3): coordinator nodes list
// themselves under keys with a lease, and clients find them there.
//
// Create a [Registry] with [New], pass it as client.Config.Resolver, and close it after the client. [FromFile]
// reads its [Config] from Seata's files. [Registry.Centre] returns the configuration centre. The keys and values
// are those of Java Seata (org.apache.seata.discovery.registry.etcd3.EtcdRegistryServiceImpl), so either end can be
// Java.
//
// A node at 10.0.0.1:8091 of the cluster "default" has the key
// registry-seata-default-10.0.0.1:8091 with the value 10.0.0.1:8091. Java looks for
// all keys that begin with registry-seata-default, which finds the nodes of a cluster
// "default2", too; this package takes only those of the cluster itself.
package etcd
