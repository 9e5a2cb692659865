// Package starter tests the Spring Boot starter in the directory java against the coordinator and the Go SDK.
package starter
