package main

import (
	"context"
	"database/sql"
)

//go:generate qiao gen tcc --setup

const pointsInterface = "sample.Points"

// PointsLedger is a TCC action. Its methods take a *sql.Tx, so the action is fenced: each phase takes effect at most once,
// and Release runs only if Reserve has committed.
type PointsLedger interface {
	// Reserve records pending points for a customer.
	//
	//qiao:tcc name=grant-points confirm=Credit cancel=Release
	Reserve(ctx context.Context, tx *sql.Tx, customer string, points int32) error
	Credit(ctx context.Context, tx *sql.Tx, customer string, points int32) error
	Release(ctx context.Context, tx *sql.Tx, customer string, points int32) error
}

// ledger implements PointsLedger.
type ledger struct{}

func (ledger) Reserve(ctx context.Context, tx *sql.Tx, customer string, points int32) error {
	_, err := tx.ExecContext(ctx, "UPDATE points SET pending = pending + ? WHERE customer = ?", points, customer)
	return err
}

func (ledger) Credit(ctx context.Context, tx *sql.Tx, customer string, points int32) error {
	_, err := tx.ExecContext(ctx, "UPDATE points SET pending = pending - ?, total = total + ? WHERE customer = ?", points, points, customer)
	return err
}

func (ledger) Release(ctx context.Context, tx *sql.Tx, customer string, points int32) error {
	_, err := tx.ExecContext(ctx, "UPDATE points SET pending = pending - ? WHERE customer = ?", points, customer)
	return err
}

// Points publishes the TCC action as a Dubbo service.
type Points struct{ ledger *PointsLedgerActions }

// Grant reserves points for a customer. When the caller's transaction ends, the coordinator asks this service to credit or
// release them.
func (p *Points) Grant(ctx context.Context, customer string, points int32) (bool, error) {
	err := p.ledger.Reserve(ctx, customer, points)
	return err == nil, err
}
