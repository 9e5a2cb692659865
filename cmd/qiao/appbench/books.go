package appbench

import (
	"context"
	"fmt"
	"math/big"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// books checks that the databases agree with the outcomes that the benchmark's
// callers saw, as an accountant checks the books. The benchmark places simulated
// customer orders, each of which is one global transaction over two databases.
//
// An account is the sum of an SQL expression over one table, such as SUM(n) of
// stock. books records each account before the run. Afterwards, each account must
// have changed by exactly the total of the committed orders.
type books struct {
	pools    Pools
	accounts []account
	// opening holds the sum of each account before the first order.
	opening []int64
}

// openBooks records the initial sum of each account.
func openBooks(ctx context.Context, p Pools, accounts []account) (b books, err error) {
	b = books{pools: p, accounts: accounts}
	b.opening, err = b.sums(ctx, accounts)
	return b, err
}

// sums queries the current sum of each account.
func (b books) sums(ctx context.Context, accounts []account) ([]int64, error) {
	sums := make([]int64, len(accounts))
	for i, a := range accounts {
		query := "SELECT COALESCE(SUM(" + a.expression + "), 0) FROM " + a.table
		// The sum is scanned as text, because SQLite returns a sum of decimals as a float, such as 1e+06.
		var text string
		if err := b.pools.DB[a.database].QueryRowContext(ctx, query).Scan(&text); err != nil {
			return nil, fmt.Errorf("check the books: %w", err)
		}
		sum, ok := new(big.Rat).SetString(text)
		if !ok || !sum.IsInt() {
			return nil, fmt.Errorf("check the books: %s returns %s, which is no integer", query, text)
		}
		sums[i] = sum.Num().Int64()
	}
	return sums, nil
}

// undoRecordAccounts are two accounts, one per database, that count the branches
// still waiting for phase two. The expression is 1 for an ordinary undo record,
// whose log_status is 0. Records with log_status 1 are not counted: they are only
// markers that a rollback has left.
var undoRecordAccounts = []account{
	{database: 0, table: "undo_log", expression: "1 - log_status"},
	{database: 1, table: "undo_log", expression: "1 - log_status"},
}

// awaitPhaseTwo waits until the undo records are gone or the timeout expires. A timeout is not an error.
func (b books) awaitPhaseTwo(ctx context.Context, timeout time.Duration) error {
	withoutAccounts := books{pools: b.pools} // audit then checks only the undo records
	_, _, err := withoutAccounts.audit(ctx, nil, timeout)
	return err
}

// audit polls until phase two has finished and the books balance, or until the timeout expires. committed holds the
// expected change of each account. audit returns a description of each account that changed by a different amount, and
// the number of undo records that remain.
func (b books) audit(ctx context.Context, committed []int64, timeout time.Duration) (discrepancies []string, undoLeft int64, err error) {
	deadline := time.Now().Add(timeout)
	for {
		records, err := b.sums(ctx, undoRecordAccounts)
		if err != nil {
			return nil, 0, err
		}
		sums, err := b.sums(ctx, b.accounts)
		if err != nil {
			return nil, 0, err
		}

		discrepancies = nil
		undoLeft = records[0] + records[1]
		for i, a := range b.accounts {
			if change := sums[i] - b.opening[i]; change != committed[i] {
				discrepancies = append(discrepancies, fmt.Sprintf("SUM(%s) of %s changed by %d, but the committed orders amount to %d",
					a.expression, a.table, change, committed[i]))
			}
		}

		settled := len(discrepancies) == 0 && undoLeft == 0
		if settled || time.Now().After(deadline) {
			return discrepancies, undoLeft, nil
		}
		_ = sleep.For(ctx, 50*time.Millisecond) // if ctx has ended, the next query fails
	}
}
