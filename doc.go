// Package qiao is the root of Qiao, which makes several databases and services change as one transaction. It consists of
// a coordinator, the program [github.com/qiao-tx/qiao/cmd/qiao], and a Go SDK. This package has no code.
//
// # Where to begin
//
// A first program needs three packages:
//
//   - [github.com/qiao-tx/qiao/client] connects to the coordinator. Its example is a complete transaction.
//   - [github.com/qiao-tx/qiao/datasource] opens a *sql.DB whose statements take part in transactions.
//   - [github.com/qiao-tx/qiao/tm] runs a function as a transaction.
//
// # More packages for applications
//
//   - [github.com/qiao-tx/qiao/client/http] and [github.com/qiao-tx/qiao/client/grpc] carry a transaction to other
//     services. Modules for Dubbo, Connect and gin are beside them.
//   - [github.com/qiao-tx/qiao/rm/tcc] adds work outside of a database, with try, confirm and cancel functions.
//   - [github.com/qiao-tx/qiao/saga] runs long processes whose steps are undone by compensations.
//   - [github.com/qiao-tx/qiao/outbox] sends messages only if the transaction commits.
//   - [github.com/qiao-tx/qiao/client/naming] finds coordinators in a registry.
//   - [github.com/qiao-tx/qiao/server/servertest] runs a coordinator inside a test.
//
// docs/packages.md lists every supported package. The others, such as those under storage and the rest of server,
// implement Qiao and are not meant for applications.
package qiao
