package meta

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// HiddenWrite is a stored function that may change rows and that is called indirectly, for example by a column default
// or a view. A rollback does not restore these rows. AT nevertheless accepts the statements, because the function may
// intentionally implement a sequence or an access log.
type HiddenWrite struct {
	Function string
	Callers  []Caller
}

// Caller is a schema object that calls a function.
type Caller struct {
	// Name is the table, view or function through which a statement reaches the caller.
	Name        string
	Description string
}

// Hazard returns a human-readable description of the write, with advice.
func (h HiddenWrite) Hazard() schema.Hazard {
	const shown = 3 // with a schema per tenant, every caller appears many times
	var callers []string
	for _, c := range h.Callers[:min(shown, len(h.Callers))] {
		callers = append(callers, c.Description)
	}
	if more := len(h.Callers) - shown; more > 0 {
		callers = append(callers, fmt.Sprintf("%d more", more))
	}
	return schema.Hazard{
		Reason: "the function " + h.Function + " may change rows, which a rollback does not restore; it is called by " + strings.Join(callers, ", "),
		Remedy: "nothing is needed if it only issues numbers, like a sequence; otherwise make its changes by statements of the program",
	}
}

// HiddenWrites returns the hidden writes of a database, as far as the user may read its definitions.
func HiddenWrites(ctx context.Context, conn Queryer, d schema.Dialect) (found []HiddenWrite, err error) {
	if catalogues[d].callersQuery == "" {
		return nil, nil
	}
	writers, err := writingFunctions(ctx, conn, d, true /* withReaders */)
	if err != nil {
		return nil, err
	}
	if len(writers) == 0 {
		return nil, nil
	}

	rows, err := conn.Query(ctx, catalogues[d].callersQuery)
	if err != nil {
		return nil, fmt.Errorf("list the callers of stored functions: %w", err)
	}
	callers := map[string][]Caller{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		_, calls := sqlparse.Body(d, r.text(2))
		for _, call := range calls {
			if name := strings.ToLower(call.Name); writers[name] {
				callers[name] = append(callers[name], Caller{Name: r.text(0), Description: r.text(1)})
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(callers)) {
		found = append(found, HiddenWrite{name, slices.Compact(callers[name])})
	}
	return found, nil
}

// RefusedFunctions lists, in lower case, the functions that AT does not let a statement call, because they may change rows.
func RefusedFunctions(ctx context.Context, conn Queryer, d schema.Dialect) ([]string, error) {
	if catalogues[d].allFunctionsQuery == "" {
		return nil, nil
	}
	writers, err := writingFunctions(ctx, conn, d, false /* withReaders */)
	return slices.Sorted(maps.Keys(writers)), err
}

// writingFunctions returns the lower-case names of the functions that may change rows, directly or by calling other
// functions. A function that is declared read-only can still call a function that writes, but is included only if
// withReaders is set.
func writingFunctions(ctx context.Context, conn Queryer, d schema.Dialect, withReaders bool) (map[string]bool, error) {
	rows, err := conn.Query(ctx, catalogues[d].allFunctionsQuery)
	if err != nil {
		return nil, fmt.Errorf("list the stored functions: %w", err)
	}
	var queue []string
	calledBy := map[string][]string{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		name := strings.ToLower(r.text(0))
		mayWrite := r.number(1) == 1
		assumedToWrite := r.number(2) == 1
		if !mayWrite && !withReaders {
			continue
		}
		writes, calls := sqlparse.Body(d, r.text(3))
		if mayWrite && (writes || assumedToWrite) {
			queue = append(queue, name)
		}
		for _, call := range calls {
			called := strings.ToLower(call.Name)
			calledBy[called] = append(calledBy[called], name)
		}
	}

	// Every function that calls a writer is a writer too.
	writers := map[string]bool{}
	for len(queue) > 0 {
		name := queue[0]
		queue = queue[1:]
		if !writers[name] {
			writers[name] = true
			queue = append(queue, calledBy[name]...)
		}
	}
	return writers, nil
}
