// Package dubbojava tests client/dubbo against Dubbo Java.
//
// It builds the service under java/, which uses Seata's stock starter and the Dubbo project's filter for Seata.
// That and a Go service join each other's transactions, over both protocols, in AT and TCC. The tests kill the Go
// service and the coordinator in between, and with -long the Java service.
//
// The service under plans/ carries out call trees that the tests send it, with or without Qiao's Spring Boot starter.
// With -long, generated purchases of a contended row check that the starter never makes the books wrong where Seata
// alone keeps them right.
//
// Dubbo Java refuses the loopback as its address, so all of it runs in a network
// namespace.
package dubbojava
