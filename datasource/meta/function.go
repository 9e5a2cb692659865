package meta

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Function is a function that is stored in the database.
type Function struct {
	// Writes: it is declared to change rows, or in another language than SQL. Hidden: the user may not see its text, and
	// nothing says that it is harmless.
	Writes, Hidden bool
	Body           string
	// Presumed: its text is hidden too, but it is declared DETERMINISTIC, which suggests that it is harmless.
	Presumed bool
}

// Functions are those of a name that may change rows: several may have it, with other
// parameters.
func Functions(ctx context.Context, conn Queryer, d schema.Dialect, schemaName, function string) (all []Function, err error) {
	query := catalogues[d].functions
	if query == "" {
		return nil, nil
	}
	rows, err := conn.Query(ctx, query, schemaName, function)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		r := record{values: row}
		all = append(all, Function{Writes: r.number(0) == 1, Hidden: r.number(1) == 1, Body: r.text(2), Presumed: r.number(3) == 1})
		if r.err != nil {
			return nil, r.err
		}
	}
	return all, nil
}
