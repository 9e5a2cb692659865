// Package tm is the transaction manager: it begins, commits and rolls back global transactions, which span several
// databases and services.
//
// The root package's App.Run calls this package for you. To use its other features, get a [Manager] from
// client.Client.TM.
//
//   - [Manager.Run] runs a function as one transaction. [Options] sets its timeout, its retries, and its behaviour
//     inside another transaction.
//   - [Manager.Begin] starts a transaction that does not fit into one function.
//   - [Go] starts a goroutine that the commit waits for.
//
// Only work that uses the function's context belongs to the transaction:
//
//	err := c.TM().Run(ctx, tm.Options{Name: "place-order"}, func(ctx context.Context) error {
//		if err := stock.Deduct(ctx, item, 1); err != nil {
//			return err // rolls back, everywhere
//		}
//		return account.Debit(ctx, user, price) // nil commits
//	})
//
// An error from Run does not always mean a rollback. After [ErrOutcomeUnknown], the transaction may have committed, so
// call [Manager.Wait] to learn the outcome before you run it again.
//
// The root package, [github.com/qiao-tx/qiao], has examples of retries, of [Go] and of [AcceptErrors].
package tm
