// Package dubbojava tests client/dubbo against Dubbo Java.
//
// The tests build the Java service under java/, which uses Seata's unmodified starter and the Dubbo project's filter
// for Seata. The Java service and a Go service join each other's transactions, over both protocols, in AT and TCC. The
// tests kill the Go service and the coordinator along the way. With -long, they also kill the Java service.
//
// The service under plans/ executes trees of calls that the tests send to it, with or without Qiao's Spring Boot
// starter. With -long, the tests generate purchases that contend for one row. They check that the data is never
// inconsistent with the starter in a case where it is consistent with Seata alone.
//
// Everything runs in a network namespace, because Dubbo Java refuses to use a loopback address.
package dubbojava
