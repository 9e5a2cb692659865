package appbench

import (
	"context"
	"fmt"
	"math/big"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// books compare the databases with what the callers were told.
type books struct {
	pools    Pools
	accounts []account
	opening  []int64
}

func openBooks(ctx context.Context, p Pools, accounts []account) (b books, err error) {
	b = books{pools: p, accounts: accounts}
	b.opening, err = b.sums(ctx, accounts)
	return b, err
}

func (b books) sums(ctx context.Context, accounts []account) ([]int64, error) {
	sums := make([]int64, len(accounts))
	for i, a := range accounts {
		query := "SELECT COALESCE(SUM(" + a.term + "), 0) FROM " + a.table
		var text string // SQLite's sum of decimals is a float, such as 1e+06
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

// undoRecords count the branches whose phase two is outstanding. A record with status 1 is a rollback's marker.
var undoRecords = []account{{0, "undo_log", "1 - log_status"}, {1, "undo_log", "1 - log_status"}}

// awaitPhaseTwo waits until the undo records are gone, at most for patience.
func (b books) awaitPhaseTwo(ctx context.Context, patience time.Duration) error {
	_, _, err := books{pools: b.pools}.audit(ctx, nil, patience)
	return err
}

// audit waits for phase two, at most for patience, and describes the accounts that did not change by committed.
func (b books) audit(ctx context.Context, committed []int64, patience time.Duration) (wrong []string, undo int64, err error) {
	for deadline := time.Now().Add(patience); ; _ = sleep.For(ctx, 50*time.Millisecond) {
		records, err := b.sums(ctx, undoRecords)
		if err != nil {
			return nil, 0, err
		}
		sums, err := b.sums(ctx, b.accounts)
		if err != nil {
			return nil, 0, err
		}
		wrong, undo = nil, records[0]+records[1]
		for i, a := range b.accounts {
			if change := sums[i] - b.opening[i]; change != committed[i] {
				wrong = append(wrong, fmt.Sprintf("SUM(%s) of %s changed by %d, but the committed orders amount to %d",
					a.term, a.table, change, committed[i]))
			}
		}
		if len(wrong) == 0 && undo == 0 || time.Now().After(deadline) {
			return wrong, undo, nil
		}
	}
}
