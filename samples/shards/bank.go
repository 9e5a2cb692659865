package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

// ErrRefused means that an account does not exist, or has too little money.
var ErrRefused = errors.New("no such account, or too little money")

// Bank routes each account to its shard.
type Bank struct {
	Client *client.Client
	// Shards holds one database from datasource.Open for each shard. Every service must list them in the same order.
	Shards []*sql.DB
}

// route returns the database and the table of an account.
func (b Bank) route(account uint) (db *sql.DB, table string) {
	shard := account % uint(len(b.Shards))
	return b.Shards[shard], tableOf(shard)
}

// tableOf returns the name of a shard's account table. It numbers the tables as the sharding proxy Arana does.
func tableOf(shard uint) string { return fmt.Sprintf("account_%04d", shard) }

// Balance waits until the running transfers of an account have ended, and returns its balance.
func (b Bank) Balance(ctx context.Context, account uint) (balance int, err error) {
	db, table := b.route(account)
	err = db.QueryRowContext(datasource.WithGlobalLocks(ctx),
		"SELECT balance FROM "+table+" WHERE id = ? FOR UPDATE", account).Scan(&balance)
	return balance, err
}

// Transfer moves amount between two accounts in a global transaction. It changes both accounts or neither, whichever
// shards they are on.
func (b Bank) Transfer(ctx context.Context, from, to uint, amount int) error {
	if amount <= 0 {
		return fmt.Errorf("the amount is %d: it must be positive", amount)
	}
	if from > to { // lock the lower account first, so that opposite transfers cannot deadlock
		from, to = to, from
		amount = -amount
	}
	return b.Client.TM().Run(ctx, tm.Options{Name: "transfer"}, func(ctx context.Context) error {
		if err := b.add(ctx, from, -amount); err != nil {
			return err
		}
		return b.add(ctx, to, amount)
	})
}

// add adds amount, which may be negative, to a balance. It returns ErrRefused if the account does not exist or would be
// overdrawn.
func (b Bank) add(ctx context.Context, account uint, amount int) error {
	db, table := b.route(account)
	result, err := db.ExecContext(ctx,
		"UPDATE "+table+" SET balance = balance + ? WHERE id = ? AND balance >= ?", amount, account, -amount)
	if err != nil {
		return err
	}
	changed, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if changed != 1 {
		return fmt.Errorf("account %d: %w", account, ErrRefused)
	}
	return nil
}
