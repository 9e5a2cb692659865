// Package seatago tests that services of seata-go work with our coordinator, and beside
// our own services on one database.
//
// Job: run such a service, with seata-go as its release is, in a process of its own.
// Owner: nobody imports it. It is a module of its own, as seata-go needs many others.
// It must not know: how the coordinator works.
package seatago
