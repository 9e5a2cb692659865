// Package consul is Seata's registry and configuration centre in Consul (type consul): coordinator nodes are services with
// the name of their cluster, and settings are in the key/value store.
//
// Create a [Registry] with [New], pass it as client.Config.Resolver, and close it after the client. [FromFile]
// reads its [Config] from Seata's files. [Registry.Centre] returns the configuration centre. The names are those of
// Java Seata (org.apache.seata.discovery.registry.consul.ConsulRegistryServiceImpl and
// org.apache.seata.config.consul.ConsulConfiguration), so either end can be Java.
//
// Java has Consul connect to each node periodically. Here the node renews a TTL check, because Consul may not reach
// it, and because a process that hangs still takes connections. Clients see no difference.
package consul
