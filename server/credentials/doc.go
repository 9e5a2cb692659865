// Package credentials authenticates and authorizes applications and other nodes, by certificate, token or signature.
//
// [Read] parses the credentials file into a [Book], and [Book.Identify] checks the credentials that a client presents
// when it registers. [CheckNode] checks the certificate of another node. The package does no I/O and reads no clock:
// the caller passes in file contents and the time. Human users are handled by server/accounts.
package credentials
