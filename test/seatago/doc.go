// Package seatago tests that services built on seata-go work with Qiao's coordinator, and can share a database with
// services built on Qiao's SDK. Its benchmark compares Qiao with seata-go and Java Seata.
//
// The tests run such a service in a separate process, with an unmodified release of seata-go. The package is a separate
// Go module because seata-go has many dependencies.
package seatago
