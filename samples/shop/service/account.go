package service

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// debitAccount subtracts an amount from a customer's balance. It returns ErrNoMoney if the balance is too low.
func debitAccount(ctx context.Context, db statements, d Debit) error {
	result, err := db.ExecContext(ctx,
		"UPDATE account SET balance = balance - ? WHERE customer = ? AND balance >= ?", d.Amount, d.Customer, d.Amount)
	return changedOne(result, err, ErrNoMoney)
}

// accountStep returns the saga step for debitAccount, whose compensation refunds the amount.
func accountStep() step[Debit] {
	return step[Debit]{
		operation: "debit", orderNumber: func(d Debit) int64 { return d.Order }, do: debitAccount,
		undo: func(ctx context.Context, db statements, d Debit) error {
			_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance + ? WHERE customer = ?", d.Amount, d.Customer)
			return err
		},
	}
}

// accountAction returns the TCC version of debitAccount. Try moves the amount from the balance to the reserved column,
// Confirm removes it from there, and Cancel moves it back.
func accountAction() fence.Action[Debit] {
	return fence.Action[Debit]{
		Name: "account-debit",
		Try: func(ctx context.Context, tx *sql.Tx, d Debit) error {
			result, err := tx.ExecContext(ctx,
				"UPDATE account SET balance = balance - ?, reserved = reserved + ? WHERE customer = ? AND balance >= ?",
				d.Amount, d.Amount, d.Customer, d.Amount)
			return changedOne(result, err, ErrNoMoney)
		},
		Confirm: func(ctx context.Context, tx *sql.Tx, d Debit) error {
			_, err := tx.ExecContext(ctx, "UPDATE account SET reserved = reserved - ? WHERE customer = ?", d.Amount, d.Customer)
			return err
		},
		Cancel: func(ctx context.Context, tx *sql.Tx, d Debit) error {
			_, err := tx.ExecContext(ctx,
				"UPDATE account SET balance = balance + ?, reserved = reserved - ? WHERE customer = ?", d.Amount, d.Amount, d.Customer)
			return err
		},
	}
}
