package mysql

import (
	"context"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var _ dialect.KeyFinder = (*Dialect)(nil)

// GeneratedKeys returns the first of the n keys that an INSERT generated, and the
// step between them. reported is the INSERT's LastInsertId, which in MySQL is the
// first key. It relies on InnoDB assigning consecutive keys to a statement whose
// number of rows is known in advance, which holds in every innodb_autoinc_lock_mode.
func (*Dialect) GeneratedKeys(ctx context.Context, s dialect.Session, reported int64, n int) (first, step int64, err error) {
	if n == 1 { // with NO_AUTO_VALUE_ON_ZERO, a single row's key may be 0
		return reported, 1, nil
	}
	if reported == 0 {
		return 0, 0, errors.New("the database generated none")
	}
	increment, err := dialect.QueryText(ctx, s, "SELECT @@auto_increment_increment")
	if err != nil {
		return reported, 0, err
	}
	step, err = dialect.Int(increment)
	return reported, step, err
}

// GeneratedKey returns the SQL expression for the key of row i of the preceding
// INSERT, counted from 0.
func (*Dialect) GeneratedKey(i int) string {
	if i == 0 {
		return "LAST_INSERT_ID()"
	}
	return "LAST_INSERT_ID() + " + strconv.Itoa(i) + " * @@auto_increment_increment"
}

// Interleaves reports whether the keys of an INSERT … SELECT may be interleaved with
// those of other transactions.
func (*Dialect) Interleaves(ctx context.Context, s dialect.Session) (bool, error) {
	mode, err := dialect.QueryText(ctx, s, "SELECT @@innodb_autoinc_lock_mode")
	return mode == "2", err // mode 2 is "interleaved"
}

// ZeroIsKey reports whether the session stores an inserted 0 as it is, instead of
// generating a key.
func (*Dialect) ZeroIsKey(ctx context.Context, s dialect.Session) (bool, error) {
	mode, err := sqlMode(ctx, s)
	return strings.Contains(mode, "NO_AUTO_VALUE_ON_ZERO"), err
}

func (*Dialect) LastInsertID() string { return "SELECT LAST_INSERT_ID()" }

// Evaluate returns a result column that encodes the expression's value in hexadecimal, with the prefix "b" for bytes or
// "t" for text. The inner CONCAT converts types such as MariaDB's UUID to text.
func (*Dialect) Evaluate(expression string) string {
	return "(SELECT IF(CHARSET(v) = 'binary', CONCAT('b', HEX(v)), CONCAT('t', HEX(CONVERT(v USING utf8mb4)))) " +
		"FROM (SELECT CONCAT(" + expression + ") AS v) AS e)"
}

// Evaluated decodes the hexadecimal text that a column from Evaluate returns. It
// returns the value, and an SQL literal that writes the value into column c.
func (*Dialect) Evaluated(c schema.Column, v any) (value any, literal string, err error) {
	kind := dialect.Text(v)[0]
	digits := dialect.Text(v)[1:]
	raw, err := hex.DecodeString(digits)
	switch {
	case kind == 'b':
		return raw, "CAST(X'" + digits + "' AS BINARY)", err // without the CAST, the literal might be read as a number
	case strings.HasPrefix(c.DatabaseType, "bit"):
		return nil, "", sqlparse.Refuse("a computed value for a column of bits, which takes a number and its text for different bits",
			"compute it first, and pass it as an argument")
	}
	return string(raw), "CONVERT(X'" + digits + "' USING utf8mb4)", err
}
