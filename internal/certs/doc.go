// Package certs provides the TLS support of Qiao's servers and clients.
//
// Start with [Source], which loads certificates from PEM files and reloads them when the files change. [Explain] adds
// advice to the errors of failed handshakes. [Authority] is a small certificate authority for tests and development.
package certs
