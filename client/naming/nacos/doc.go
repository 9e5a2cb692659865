// Package nacos is Seata's registry in Nacos (type nacos): coordinator nodes list themselves as ephemeral
// instances of a service, and clients find them there.
//
// Create a [Registry] with [New], pass it as client.Config.Resolver, and close it after the client. [FromFile]
// reads its [Config] from Seata's files. [Registry.Centre] returns the configuration centre. Nacos 2.0 or later is
// required. The names are those of Java Seata (org.apache.seata.discovery.registry.nacos.NacosRegistryServiceImpl),
// so either end can be Java.
//
// A node at 10.0.0.1:8091 is an instance of the service seata-server in the group DEFAULT_GROUP, with the
// cluster "default". Nacos lists it as long as the node's connection is open.
//
// The package speaks the gRPC protocol of Nacos's own clients: JSON in one kind of protobuf message. Nacos
// 2.x and 3.x serve it. Nacos's HTTP API would not do: servers 3.2 dropped the version that 1.x and 2.x have,
// it has no notifications, and an instance outlives a killed node by half a minute. nacos-sdk-go would link
// 55 packages, most of them for Alibaba's cloud, and its generated messages register names without a package
// ("Payload", "Metadata") for the whole process. Instances that came by HTTP, such as those of nacos-client
// 1.4 in Java Seata, are in the same lists.
package nacos
