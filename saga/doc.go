// Package saga runs sagas. A saga is a sequence of steps, such as calls to services, in which each step has a
// compensation that undoes it. If the saga fails, the engine runs the compensations in reverse order. Use a saga for a
// long process, such as an order that waits for its payment.
//
//   - [Code] turns a Go function into a saga, and [Step] runs one step of that function. You can also write a saga as a
//     state machine in Seata's JSON language, and pass it to [Engine.Define].
//   - [Setup] returns an [Engine], which records each saga's progress in a log in your database. Setup creates the log's
//     tables, and continues the sagas that a crash has interrupted.
//
// In this example, q comes from qiao.Connect, and db from q.OpenDB. q.Close closes the engine:
//
//	order := saga.Code("order", "1", placeOrder)
//	engine, err := saga.Setup(ctx, q, db, order)
//	…
//	started, err := order.StartOnce(ctx, engine, "order-17", input)
//
// Each saga is then a global transaction: its ID is the XID, and each step is a branch. The coordinator retries or rolls
// back a saga that does not end. The example of Code waits for a signal.
//
// To run sagas without a coordinator, use [Open] with a log from [github.com/qiao-tx/qiao/saga/sagalog], and call
// [Engine.Recover] once the engine has all its sagas and services. The package's example keeps its log in memory.
//
// # Steps must be idempotent
//
// The engine logs a step before it calls the service, and logs the result before anything else happens. After a crash,
// even during a compensation, the engine repeats the calls whose results are not in the log. So services must be
// idempotent. [FromContext] returns the idempotency key, which is the same in all repetitions of a call.
//
// A compensation may also arrive before the call that it undoes, or without that call.
//
// # Deploying new code
//
// Unfinished sagas outlive a deployment. Use [Engine.Replay] to test new code against them first.
package saga
