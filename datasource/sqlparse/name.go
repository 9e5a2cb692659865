package sqlparse

import (
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// TableName parses a table name as it is written in a statement: [schema.]table, with or without quotes. The error is
// ErrSyntax or ErrUnsupported.
func TableName(d schema.Dialect, text string) (schemaName, table string, err error) {
	src, err := scanIn(d, 0, text)
	if err != nil {
		return "", "", err
	}
	table, ok := src.name(0)
	if ok && len(src.tokens) == 1 {
		return "", table, nil
	}
	schemaName = table
	table, ok = src.name(2)
	if ok && len(src.tokens) == 3 && src.punct(1, '.') {
		return schemaName, table, nil
	}
	return "", "", fmt.Errorf("%w: %q is no table's name", ErrSyntax, text)
}
