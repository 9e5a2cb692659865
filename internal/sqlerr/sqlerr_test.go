package sqlerr

import (
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"
)

// MySQLError imitates the error type of a fork of the MySQL driver.
type MySQLError struct{ Number uint16 }

func (*MySQLError) Error() string { return "in another language" }

func TestEachErrorHasOneClass(t *testing.T) {
	db, err := sql.Open("sqlite", ":memory:")
	require.NoError(t, err)
	defer db.Close()
	sqlite := func(statement string) error {
		_, err := db.ExecContext(t.Context(), statement)
		return err
	}
	require.NoError(t, sqlite("CREATE TABLE t (id INT PRIMARY KEY, v INT NOT NULL UNIQUE); INSERT INTO t VALUES (1, 1)"))
	const misleading = "Duplicate entry, no such table"
	my := func(n uint16) error { return &mysql.MySQLError{Number: n, Message: misleading} }
	pg := func(code string) error { return &pgconn.PgError{Code: code, Message: misleading} }
	classes := map[string]func(error) bool{
		"duplicate": Duplicate, "no table": NoTable, "denied": Denied, "read-only": ReadOnly, "value": BadValue,
	}
	for want, errs := range map[string][]error{
		"duplicate": {my(1062), &MySQLError{1062}, pg("23505"), sqlite("INSERT INTO t VALUES (1, 2)"),
			sqlite("INSERT INTO t VALUES (2, 1)"), errors.New("ERROR 1062 (23000): Duplicate entry 'a' for key 'PRIMARY'")},
		"no table":  {my(1146), pg("42P01"), sqlite("DELETE FROM missing"), errors.New("ERROR 1146 (42S02)")},
		"denied":    {my(1142), pg("42501")},
		"read-only": {my(1290), pg("25006")},
		"value":     {my(1406), &MySQLError{1406}, mysql.ErrPktTooLarge, pg("22001"), sqlite("INSERT INTO t VALUES (2, NULL)")},
		"none":      {nil, my(1213), mysql.ErrInvalidConn, pg("40001"), sqlite("SELECT missing FROM t")},
	} {
		for _, err := range errs {
			for name, has := range classes {
				assert.Equal(t, name == want, has(err), "%s: %v", name, err)
				assert.Equal(t, name == want, has(errors.Join(errors.New("other"), fmt.Errorf("write: %w", err))), "%s: %v", name, err)
			}
		}
	}
}
