package service

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// takeStock reduces the stock with plain SQL, and returns ErrNoStock if there is too little. Under AT and XA, the
// statement joins the caller's global transaction, which ctx carries.
func takeStock(ctx context.Context, db statements, t Taking) error {
	result, err := db.ExecContext(ctx,
		"UPDATE stock SET quantity = quantity - ? WHERE item = ? AND quantity >= ?", t.Quantity, t.Item, t.Quantity)
	return changedOne(result, err, ErrNoStock)
}

// stockStep returns the saga step for takeStock, whose compensation puts the quantity back.
func stockStep() step[Taking] {
	return step[Taking]{
		operation: "take", orderNumber: func(t Taking) int64 { return t.Order }, do: takeStock,
		undo: func(ctx context.Context, db statements, t Taking) error {
			_, err := db.ExecContext(ctx, "UPDATE stock SET quantity = quantity + ? WHERE item = ?", t.Quantity, t.Item)
			return err
		},
	}
}

// stockAction returns the TCC version of takeStock. Try moves the quantity to the reserved column, Confirm removes it
// from there, and Cancel moves it back.
//
// Qiao's fence table ensures that each function takes effect at most once, and that a Try which arrives after its
// Cancel is rejected.
func stockAction() fence.Action[Taking] {
	return fence.Action[Taking]{
		Name: "stock-take",
		Try: func(ctx context.Context, tx *sql.Tx, t Taking) error {
			result, err := tx.ExecContext(ctx,
				"UPDATE stock SET quantity = quantity - ?, reserved = reserved + ? WHERE item = ? AND quantity >= ?",
				t.Quantity, t.Quantity, t.Item, t.Quantity)
			return changedOne(result, err, ErrNoStock)
		},
		Confirm: func(ctx context.Context, tx *sql.Tx, t Taking) error {
			_, err := tx.ExecContext(ctx, "UPDATE stock SET reserved = reserved - ? WHERE item = ?", t.Quantity, t.Item)
			return err
		},
		Cancel: func(ctx context.Context, tx *sql.Tx, t Taking) error {
			_, err := tx.ExecContext(ctx,
				"UPDATE stock SET quantity = quantity + ?, reserved = reserved - ? WHERE item = ?", t.Quantity, t.Quantity, t.Item)
			return err
		},
	}
}

// changedOne checks the result and the error of a statement. It returns refusal if the statement succeeded but changed
// no row.
func changedOne(result sql.Result, err, refusal error) error {
	if err != nil {
		return err
	}
	n, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if n == 0 {
		return refusal
	}
	return nil
}
