// Package file is Seata's file registry: the coordinator nodes of a transaction
// service group are in a configuration file that Java services have, too.
//
// Pass the result of [New] as client.Config.Resolver, or let client.FromFile do so. It reads the group's cluster
// (service.vgroupMapping.<group>) and that cluster's nodes (service.<cluster>.grouplist) from file.conf,
// registry.conf, a .properties file or a Spring Boot application.yml. [NewCentre] uses such a file as a
// configuration centre.
package file
