package meta

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Function describes a stored function, so that the caller can decide whether it changes rows.
type Function struct {
	// Writes is set if the function is declared to change rows, or is written in a language that AT cannot analyze.
	// Hidden is set if the user may not read its body, and nothing in its declaration suggests that it is harmless.
	Writes, Hidden bool
	// Body is the function's source text, or "" if the user may not read it.
	Body string
	// Presumed is set if the body is hidden but the function is declared DETERMINISTIC, so that it is presumed to be
	// harmless.
	Presumed bool
}

// Functions returns the stored functions with the given name whose declaration allows them to change rows. There may be
// several, because functions can be overloaded.
func Functions(ctx context.Context, conn Queryer, d schema.Dialect, schemaName, function string) (all []Function, err error) {
	query := catalogues[d].functionsQuery
	if query == "" {
		return nil, nil
	}
	rows, err := conn.Query(ctx, query, schemaName, function)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		all = append(all, Function{Writes: r.number(0) == 1, Hidden: r.number(1) == 1, Body: r.text(2), Presumed: r.number(3) == 1})
		if r.err != nil {
			return nil, r.err
		}
	}
	return all, nil
}
