// Package javaclient tests unmodified Java Seata clients, one of them a Spring Boot service, on our coordinator and beside
// our SDK. It also tests and measures the lock queue of our Spring Boot starter.
package javaclient
