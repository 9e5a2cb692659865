// Package accounts authenticates the users of the HTTP API and the console.
//
// It manages accounts with roles and passwords, browser sessions, and access tokens. All of them are kept in the
// coordinator's store as notes (small key-value records, see [storage.Note]), so all servers that share a store agree
// on them. Package server/api decides what each role may do, and server/credentials authenticates applications instead
// of people.
//
// Start reading at [Accounts]. [Accounts.Login] opens a session, and [Accounts.Session] and [Accounts.Token]
// authenticate a request.
package accounts
