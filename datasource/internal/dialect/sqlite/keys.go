package sqlite

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

var _ dialect.KeyFinder = (*Dialect)(nil)

// GeneratedKeys returns the first of the n keys that an INSERT has generated, and the step between them. SQLite reports
// the last key, so it counts back: if 3 rows were inserted and 12 is reported, the first key is 10.
func (*Dialect) GeneratedKeys(_ context.Context, _ dialect.Session, reported int64, n int) (first, step int64, err error) {
	if reported == 0 {
		return 0, 0, errors.New("the database generated none")
	}
	return reported - int64(n-1), 1, nil
}

func (*Dialect) Interleaves(context.Context, dialect.Session) (bool, error) { return false, nil }
func (*Dialect) ZeroIsKey(context.Context, dialect.Session) (bool, error)   { return true, nil }
func (*Dialect) LastInsertID() string                                       { return "SELECT last_insert_rowid()" }

// Evaluate returns the SQL for a result column that computes an expression.
// Evaluated decodes that column.
func (*Dialect) Evaluate(expression string) string { return "(" + expression + ")" }

// Evaluated returns v unchanged, together with a SQL literal for it. Text is written in hexadecimal, so that it needs
// no escaping.
func (*Dialect) Evaluated(_ schema.Column, v any) (value any, literal string, err error) {
	switch v := v.(type) {
	case int64:
		return v, strconv.FormatInt(v, 10), nil
	case float64:
		return v, strconv.FormatFloat(v, 'e', -1, 64), nil
	case string:
		return v, "CAST(X'" + hex.EncodeToString([]byte(v)) + "' AS TEXT)", nil
	case []byte:
		return v, "X'" + hex.EncodeToString(v) + "'", nil
	}
	return nil, "", fmt.Errorf("the database gave a %T", v)
}
