// Command shop runs a shop of four services, each in Go or in Java, and shows
// what their global transactions do.
//
// Start with "go run ./samples/shop --help". The services are in package service; package play runs them.
package main
