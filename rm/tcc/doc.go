// Package tcc adds work of any kind to a global transaction with TCC (try, confirm, cancel). Use it for work that is
// not SQL, or for rows that must not stay locked. You write three functions: try reserves something, confirm uses the
// reservation when the transaction commits, and cancel releases it when the transaction rolls back.
//
// Put the functions into an [Action], and [Register] it when the process starts. Then call [Handle.Try] inside a global
// transaction. The example of Register runs a commit and a rollback.
//
//	reserve, err := tcc.Register(ctx, c.RM(), tcc.Action[Seat]{Name: "seat", Try: hold, Confirm: sell, Cancel: release})
//	…
//	err = c.TM().Run(ctx, tm.Options{Name: "book"}, func(ctx context.Context) error {
//		return reserve.Try(ctx, Seat{Number: 12})
//	})
//
// The coordinator stores the try's argument, in the format of Seata's Java client. It passes that argument to confirm
// or cancel, which may run in another process.
//
// Confirm and cancel may be called more than once. Cancel may also be called for a try that never ran, or is still
// running. Package rm/tcc/fence handles these cases for actions on a SQL database, and rm/tcc/fence/redis for actions
// on Redis. Other actions must handle them themselves, and Qiao's data sources refuse their writes.
//
// A try that has failed is cancelled, even if the transaction commits.
package tcc
