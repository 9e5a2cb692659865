// Package certs loads TLS certificates from PEM files and reloads them when the files change. It also explains failed
// handshakes, and has a small certificate authority.
package certs
