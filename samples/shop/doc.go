// Command shop runs a sample shop of four services, each in Go or in Java, and prints the course of their global
// transactions.
//
// Start with "go run ./samples/shop --help". Package service implements the services, and package play runs them.
package main
