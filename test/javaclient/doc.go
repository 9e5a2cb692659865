// Package javaclient tests unmodified Java Seata clients, including a Spring Boot service, against Qiao's coordinator
// and together with Qiao's SDK. It also tests and measures the lock queue of Qiao's Spring Boot starter.
//
// The files starter_* test the rest of the starter, whose source is in the directory java.
package javaclient
