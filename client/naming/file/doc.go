// Package file finds the coordinator's nodes in one of Seata's configuration files, so that Go and Java services can
// share that file. Seata calls this the registry of type file. The file may be a file.conf, a registry.conf, a
// .properties file or Spring Boot's application.yml.
//
// Pass the [Resolver] from [New] as client.Config.Resolver, or let client.FromFile do so. The package's example reads a
// file.
//
// The Resolver looks up two keys. The first maps the service's transaction service group (client.Config.Group) to a
// cluster, and the second lists that cluster's nodes, separated by semicolons:
//
//	service.vgroupMapping.default_tx_group=default
//	service.default.grouplist=10.0.0.1:8091;10.0.0.2:8091
//
// [NewCentre] uses such a file as a configuration centre, whose changes take effect while the service runs.
package file
