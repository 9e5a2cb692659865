// Package qiao changes several databases and services in one transaction: either all changes are kept, or none.
//
// Such a transaction is called a global transaction. Each SQL statement in it commits to its own database as usual,
// and Qiao saves the previous values of the changed rows. If a later step fails, or a process dies, Qiao restores those
// rows. A separate process, the coordinator, keeps track of open transactions and decides how each one ends:
//
//	qiao server --data qiao-data
//
// # Setting up a service
//
// Every service that takes part creates an [App], and opens its database through it:
//
//	q, err := qiao.Connect(ctx, "orders", "127.0.0.1:8091")
//	if err != nil {
//		return err
//	}
//	defer q.Close(context.Background())
//	db, err := q.OpenDB(ctx, "mysql", dsn) // instead of sql.Open
//
// A transaction travels to other services in HTTP headers. Wrap the caller's client, and the called service's handler:
//
//	web := &http.Client{Transport: q.Transport(nil)}
//	server := &http.Server{Handler: q.Middleware(mux)}
//
// # Running a transaction
//
// One service calls [App.Run]. Every statement and request that uses the function's context is part of the transaction.
// The called services only pass their request's context on to their statements.
//
//	err = q.Run(ctx, "place-order", func(ctx context.Context) error {
//		if _, err := db.ExecContext(ctx, "INSERT INTO orders (item) VALUES (?)", item); err != nil {
//			return err
//		}
//		return takeStock(ctx, web, item) // if this call fails, the new order is deleted again
//	})
//
// # Running a transaction only once
//
// Clients repeat requests, and after [ErrOutcomeUnknown] you cannot tell whether a transaction has committed. A [Once]
// makes a repetition safe. For a key that has committed, it returns the stored result instead of calling the function:
//
//	orders, err := qiao.SetupOnce[Order](ctx, q, db, "place-order")
//	order, err := orders.Run(ctx, orderNumber, placeOrder)
//
// # Writes outside of a transaction
//
// A write that gets the wrong context would survive a rollback. So the database refuses writes that have no transaction,
// until you say which ones are intended:
//
//   - List the tables that no global transaction changes, such as users and sessions, in [DBConfig].LocalTables.
//   - Wrap other changes of a transaction's tables, such as an admin's edit of the stock, in [App.Run].
//   - Give [AllowLocal] to code that only adds new rows, such as seed data.
//
// Queries, and the migrations of goose, golang-migrate and GORM, need no change.
//
// # When the coordinator is down
//
// The service still starts, and its queries and local writes work. Only [App.Run] fails, with [ErrUnavailable].
//
// # Further packages
//
// These packages each start with a function Setup, which takes the App. [App.Close] ends what it has started:
//
//   - [github.com/qiao-tx/qiao/rm/tcc/fence] adds work that you undo yourself, with try, confirm and cancel functions.
//   - [github.com/qiao-tx/qiao/saga] runs long processes whose steps are undone by compensations.
//   - [github.com/qiao-tx/qiao/outbox] sends messages only if the transaction commits.
//
// Package qiao is a thin layer over the packages client, datasource and tm.
// [App.Client] connects it to the rest of the SDK:
//
//   - [github.com/qiao-tx/qiao/client/dubbo] and [github.com/qiao-tx/qiao/client/grpc] carry a transaction over Dubbo
//     and gRPC. Adapters for Connect and gin are beside them.
//   - [github.com/qiao-tx/qiao/rm/tcc] adds work outside of a database, such as a payment.
//   - [github.com/qiao-tx/qiao/client/naming] finds coordinators in a registry.
//   - [github.com/qiao-tx/qiao/server/servertest] runs a coordinator inside a test.
//
// docs/packages.md lists every supported package. The others implement Qiao and are not meant for applications.
package qiao
