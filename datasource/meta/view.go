package meta

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// ViewQuery returns the defining query of a view that the database can update automatically, and "" for any other view.
// MySQL shows the query only to users with the SHOW VIEW privilege. Other users get ErrNotATable.
func ViewQuery(ctx context.Context, conn Queryer, d schema.Dialect, schemaName, view string) (string, error) {
	read := catalogues[d].view
	if read == nil {
		return "", nil
	}
	rows, err := read(ctx, conn, tableName{schema: schemaName, table: view})
	if err != nil {
		return "", err
	}
	if len(rows) == 0 {
		return "", nil
	}
	r := catalogueRow{values: rows[0]}
	if r.text(0) == "" && r.err == nil {
		return "", fmt.Errorf("%s: %w but a view whose definition this user may not read: GRANT SHOW VIEW on it, or use the tables beneath it",
			view, ErrNotATable)
	}
	return r.text(0), r.err
}

// ViewDefinition describes any view.
type ViewDefinition struct {
	// Query is "" if the user may not read it.
	Query string
	// AsCaller is set if PostgreSQL applies the policies of the user who reads the view.
	AsCaller bool
}

// DefinitionOfView returns nil for a relation that is no view, also for a materialized one.
func DefinitionOfView(ctx context.Context, conn Queryer, d schema.Dialect, schemaName, view string) (*ViewDefinition, error) {
	rows, err := catalogues[d].anyView(ctx, conn, tableName{schema: schemaName, table: view})
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	r := firstRow(rows)
	return &ViewDefinition{Query: r.text(0), AsCaller: r.text(1) == "true"}, r.err
}

// inheritedError is the ErrNotATable of a table from which others inherit.
type inheritedError struct{ error }

func (e inheritedError) Unwrap() error { return e.error }

// IsInherited reports whether a lookup has failed because other tables inherit from the table. A query of it shows their rows.
func IsInherited(err error) bool {
	_, inherited := errors.AsType[inheritedError](err)
	return inherited
}
