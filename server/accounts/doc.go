// Package accounts authenticates the users of the HTTP API and the console.
//
// It keeps accounts with roles and passwords, sessions and access tokens in the store, so all servers that share a
// store agree on them. server/api decides what a role may do; server/credentials authenticates applications.
package accounts
