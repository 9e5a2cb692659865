// Package setup has a fenced and an unfenced interface, for which Setup functions are generated.
package setup

import (
	"context"
	"database/sql"
)

//go:generate qiao gen tcc --setup

// Account is fenced, so its Setup function takes a database.
type Account interface {
	//qiao:tcc name=debit confirm=Pay cancel=Unfreeze
	Freeze(ctx context.Context, tx *sql.Tx, amount int64) error
	Pay(ctx context.Context, tx *sql.Tx, amount int64) error
	Unfreeze(ctx context.Context, tx *sql.Tx, amount int64) error
}

// Seats is not fenced.
type Seats interface {
	//qiao:tcc name=seat confirm=Book cancel=Release
	Hold(ctx context.Context, seat string) error
	Book(ctx context.Context, seat string) error
	Release(ctx context.Context, seat string) error
}
