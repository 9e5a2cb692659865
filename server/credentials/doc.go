// Package credentials authenticates and authorizes applications and other nodes by what a connection presents: a
// certificate, a token or a signature. The caller reads the files and the clock. Users are in server/accounts.
package credentials
