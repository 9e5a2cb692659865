package main

import (
	"context"
	"database/sql"
)

// updateOrRefuse runs a statement, and returns the error refusal if no row was changed.
//
// Kratos has no SQL layer of its own. A service's data layer uses the *sql.DB from datasource.Open, directly or through
// an ORM.
func updateOrRefuse(ctx context.Context, db *sql.DB, refusal error, query string, args ...any) error {
	result, err := db.ExecContext(ctx, query, args...)
	if err != nil {
		return err
	}
	changed, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if changed > 0 {
		return nil
	}
	return refusal
}
