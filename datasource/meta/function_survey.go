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

// RefusedFunctions lists, in lower case, the stored functions that AT does not let a statement call, because they may change
// rows, directly or by calling other functions.
func RefusedFunctions(ctx context.Context, conn Queryer, d schema.Dialect) ([]string, error) {
	if catalogues[d].allFunctionsQuery == "" {
		return nil, nil
	}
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
	return slices.Sorted(maps.Keys(writers)), nil
}
