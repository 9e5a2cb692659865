package at

import (
	"cmp"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/mysql"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/sqlite"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// newDialect returns the implementation of a dialect. This is the only place where AT switches on the kind of database;
// other code asks the dialect for its capabilities.
func newDialect(id schema.Dialect, parser sqlparse.Parser) (dialect.Dialect, error) {
	switch id {
	case schema.MySQL:
		return mysql.New(cmp.Or(parser, sqlparse.MySQL))
	case schema.PostgreSQL:
		return postgres.New(), nil
	case schema.SQLite:
		return sqlite.New(), nil
	}
	return nil, errors.New("the dialect must be MySQL, PostgreSQL or SQLite")
}
