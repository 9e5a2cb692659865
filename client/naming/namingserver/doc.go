// Package namingserver is Seata's own naming server as a registry (type seata): coordinator nodes register there, and
// clients look for the nodes of their transaction service group.
//
// Create a [Registry] with [New], pass it as client.Config.Resolver, and close it after the client. [FromFile]
// reads its [Config] from Seata's files. It uses the HTTP API as Java Seata does
// (org.apache.seata.discovery.registry.namingserver.NamingserverRegistryServiceImpl), so either end can be Java.
//
// The naming server itself keeps which cluster serves a group, so clients need no service.vgroupMapping. It learns that
// from the nodes: each repeats every few seconds where it is and which groups are mapped to its cluster. Several naming
// servers do not know each other. A node registers at all of them, and a client asks any.
package namingserver
