package at_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// failsAsOnTheDriver checks that statements fail with the same error codes as without AT, both in autocommit mode and
// as a later statement of a local transaction.
func (e *env) failsAsOnTheDriver(statements ...string) {
	code := func(err error) []any {
		return []any{sqlerr.MySQLNumber(err), sqlerr.SQLState(err), sqlerr.SQLiteCode(err)}
	}
	for _, statement := range statements {
		_, want := e.db.ExecContext(e.t.Context(), statement)
		require.Error(e.t, want, statement)
		ctx, _ := e.global()
		_, alone := e.db.ExecContext(ctx, statement)
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(e.t, err)
		_, err = tx.ExecContext(ctx, "SELECT 1")
		require.NoError(e.t, err)
		_, later := tx.ExecContext(ctx, statement)
		require.NoError(e.t, tx.Rollback())
		for _, err := range []error{alone, later} {
			assert.Equal(e.t, code(want), code(err), "%s: %v", statement, err)
			assert.NotContains(e.t, err.Error(), "WithXA", "it would fail under XA too")
		}
	}
}

func TestXAIsAdvisedWhereItHelps(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		ctx, _ := e.global()
		for statement, helps := range map[string]bool{
			"UPDATE stock SET id = NULL": e.dialect != schema.SQLite, "DROP TABLE stock": e.dialect == schema.PostgreSQL, "COMMIT": false,
		} {
			_, err := e.db.ExecContext(ctx, statement)
			require.Error(t, err)
			assert.Equal(t, helps, strings.Contains(err.Error(), "WithXA"), err)
		}
	})
}

func TestInvalidStatementsKeepTheDriversError(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		e.failsAsOnTheDriver("UPDATE missing SET v = 1", "INSERT INTO missing VALUES (1)", "DELETE FROM nowhere.stock",
			"SELECT * FROM missing FOR UPDATE", "UPDATE stock SET missing = 1 WHERE id = 1", "DELETE FROM stock WHERE missing = 1",
			"INSERT INTO stock (missing) VALUES (1)", "INSERT INTO stock (id, n) VALUES (7)", "UPDATE stock SET")
		if e.dialect == schema.SQLite {
			return
		}
		undoLog := "GRANT SELECT, INSERT, UPDATE, DELETE ON undo_log TO USER"
		if e.dialect == schema.PostgreSQL {
			undoLog += "; GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER"
			e.failsAsOnTheDriver("UPDATE stock SET n = 1; DELETE FROM missing")
		}
		for _, grants := range [][]string{{undoLog}, {undoLog, "GRANT SELECT ON stock TO USER"}} {
			e.asUser(grants...).failsAsOnTheDriver("UPDATE stock SET n = 0 WHERE id = 1", "DELETE FROM stock WHERE id = 1",
				"INSERT INTO stock (id, n, note) VALUES (9, 9, 'new')")
		}
	})
}
