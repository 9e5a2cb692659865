// Package etcd finds the coordinator's nodes in etcd. The nodes register there, so your services need no list of
// addresses. This is Seata's registry of type etcd3.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := etcd.New(etcd.Config{Endpoints: []string{"etcd.internal:2379"}})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// [FromFile] reads the registry's [Config] from Seata's configuration files. [Registry.Centre] returns the
// configuration centre in the same etcd, for client.FromCentre. See docs/discovery.md.
//
// # How nodes are listed
//
// Each node writes a key with a lease. For example, a node at 10.0.0.1:8091 in the cluster "default" has the key
// registry-seata-default-10.0.0.1:8091, with the value 10.0.0.1:8091. The keys and values are the same as in Seata's
// Java code (org.apache.seata.discovery.registry.etcd3.EtcdRegistryServiceImpl), so both the coordinator and the
// services may be Java.
//
// There is one difference. Java reads all keys that begin with registry-seata-default, so it also finds the nodes of a
// cluster "default2". This package returns only the nodes of the cluster that you name.
package etcd
