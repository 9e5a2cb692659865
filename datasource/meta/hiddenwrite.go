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

// HiddenWrite is a stored function that may change rows, and that runs although no statement names it: from a column's
// default or a view, for example. AT does not refuse that, because it may be a wanted sequence or access log.
type HiddenWrite struct {
	Function string
	Callers  []Caller
}

// Caller is an object of the schema that calls a function.
type Caller struct {
	// Name is the table, view or function by which a statement reaches it.
	Name        string
	Description string
}

// Hazard describes the write for people.
func (h HiddenWrite) Hazard() schema.Hazard {
	const shown = 3 // a schema for each tenant repeats them all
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

// HiddenWrites lists those of a database, as far as the user may read its definitions.
func HiddenWrites(ctx context.Context, conn Queryer, d schema.Dialect) (found []HiddenWrite, err error) {
	if catalogues[d].callers == "" {
		return nil, nil
	}
	writers, err := writingFunctions(ctx, conn, d, true)
	if err != nil || len(writers) == 0 {
		return nil, err
	}
	rows, err := conn.Query(ctx, catalogues[d].callers)
	if err != nil {
		return nil, fmt.Errorf("list the callers of stored functions: %w", err)
	}
	callers := map[string][]Caller{}
	for _, row := range rows {
		r := record{values: row}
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
	if catalogues[d].allFunctions == "" {
		return nil, nil
	}
	writers, err := writingFunctions(ctx, conn, d, false)
	return slices.Sorted(maps.Keys(writers)), err
}

// writingFunctions returns the names, in lower case, of the functions that may change rows, also through others.
// Those that are declared to read only count if withReaders is set.
func writingFunctions(ctx context.Context, conn Queryer, d schema.Dialect, withReaders bool) (map[string]bool, error) {
	rows, err := conn.Query(ctx, catalogues[d].allFunctions)
	if err != nil {
		return nil, fmt.Errorf("list the stored functions: %w", err)
	}
	var queue []string
	calledBy := map[string][]string{}
	for _, row := range rows {
		r := record{values: row}
		name, mayWrite, declared := strings.ToLower(r.text(0)), r.number(1) == 1, r.number(2) == 1
		if !mayWrite && !withReaders {
			continue
		}
		writes, calls := sqlparse.Body(d, r.text(3))
		if mayWrite && (writes || declared) {
			queue = append(queue, name)
		}
		for _, call := range calls {
			called := strings.ToLower(call.Name)
			calledBy[called] = append(calledBy[called], name)
		}
	}
	writers := map[string]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		if !writers[queue[0]] {
			writers[queue[0]] = true
			queue = append(queue, calledBy[queue[0]]...)
		}
	}
	return writers, nil
}
