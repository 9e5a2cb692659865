// Package tm is the transaction manager: it begins, commits and rolls back global transactions.
//
// Get a [Manager] from client.Client.TM. [Manager.Run] runs a function as one transaction, with the time-out and
// propagation of its [Options]. [Manager.Begin] is for transactions that do not fit into a function.
//
// Only work that uses the function's context belongs to the transaction. An error of Run does not always mean a
// rollback: after [ErrOutcomeUnknown], call [Manager.Wait] before you run the transaction again.
//
//	err := c.TM().Run(ctx, tm.Options{Name: "place-order"}, func(ctx context.Context) error {
//		if err := stock.Deduct(ctx, item, 1); err != nil {
//			return err // rolls back, everywhere
//		}
//		return account.Debit(ctx, user, price) // nil commits
//	})
package tm
