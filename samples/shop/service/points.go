package service

import (
	"context"
	"database/sql"
	"errors"

	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// errUnknownCustomer means that the points table has no row for the customer. This is a failure and not a refusal, because the
// account service has already found the same customer.
var errUnknownCustomer = errors.New("the points service does not know the customer")

// awardPoints gives a customer points.
func awardPoints(ctx context.Context, db statements, a Award) error {
	result, err := db.ExecContext(ctx, "UPDATE points SET points = points + ? WHERE customer = ?", a.Points, a.Customer)
	return changedOne(result, err, errUnknownCustomer)
}

// pointsStep returns the saga step for awardPoints, whose compensation takes the points back.
func pointsStep() step[Award] {
	return step[Award]{
		operation: "award", orderNumber: func(a Award) int64 { return a.Order }, do: awardPoints,
		undo: func(ctx context.Context, db statements, a Award) error {
			_, err := db.ExecContext(ctx, "UPDATE points SET points = points - ? WHERE customer = ?", a.Points, a.Customer)
			return err
		},
	}
}

// pointsAction returns the TCC version of awardPoints. Try only reserves the points, so the customer cannot spend them
// before Confirm.
func pointsAction() fence.Action[Award] {
	return fence.Action[Award]{
		Name: "points-award",
		Try: func(ctx context.Context, tx *sql.Tx, a Award) error {
			result, err := tx.ExecContext(ctx, "UPDATE points SET reserved = reserved + ? WHERE customer = ?", a.Points, a.Customer)
			return changedOne(result, err, errUnknownCustomer)
		},
		Confirm: func(ctx context.Context, tx *sql.Tx, a Award) error {
			_, err := tx.ExecContext(ctx,
				"UPDATE points SET points = points + ?, reserved = reserved - ? WHERE customer = ?", a.Points, a.Points, a.Customer)
			return err
		},
		Cancel: func(ctx context.Context, tx *sql.Tx, a Award) error {
			_, err := tx.ExecContext(ctx, "UPDATE points SET reserved = reserved - ? WHERE customer = ?", a.Points, a.Customer)
			return err
		},
	}
}
