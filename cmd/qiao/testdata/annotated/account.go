package main

import (
	"context"
	"database/sql"
	"fmt"
)

// Account is a fenced action.
type Account interface {
	//qiao:tcc name=debit confirm=Pay cancel=Unfreeze
	Freeze(ctx context.Context, tx *sql.Tx, amount int) error
	Pay(ctx context.Context, tx *sql.Tx, amount int) error
	Unfreeze(ctx context.Context, tx *sql.Tx, amount int) error
}

type account struct{}

func (account) Freeze(_ context.Context, _ *sql.Tx, amount int) error {
	_, err := fmt.Println("freeze", amount)
	return err
}

func (account) Pay(_ context.Context, _ *sql.Tx, amount int) error {
	_, err := fmt.Println("pay", amount)
	return err
}

func (account) Unfreeze(_ context.Context, _ *sql.Tx, amount int) error {
	_, err := fmt.Println("unfreeze", amount)
	return err
}
