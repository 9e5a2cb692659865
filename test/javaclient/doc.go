// Package javaclient tests unmodified Java Seata clients, one of them a Spring Boot service, on our coordinator and beside
// our SDK.
package javaclient
