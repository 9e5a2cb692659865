package at_test

import (
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A stored function may select different rows in the statement than it did in the query for the before image.
func TestRowsChosenByAStoredFunction(t *testing.T) {
	ddl := append(stock, "CREATE FUNCTION turn(id INT) RETURNS INT READS SQL DATA BEGIN SET @calls = @calls + 1; RETURN id = IF(@calls <= 3, 1, 3); END")
	onMySQL(t, settings{dsn: func(c *mysql.Config) { c.ClientFoundRows = true }}, ddl, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		for _, statement := range []string{"UPDATE stock SET n = 0 WHERE turn(id)", "DELETE FROM stock WHERE turn(id)"} {
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec("SET @calls = 0")
			require.NoError(t, err)
			_, err = tx.Exec(statement)
			require.NoError(t, err, statement)
			require.NoError(t, tx.Commit())
			assert.NotEqual(t, before, e.dump(allStock), statement)
			e.tc.rollback(x)
			require.Equal(t, before, e.dump(allStock), statement)
		}
	})
}

// An UPDATE that AT restricts to the rows of its before image still returns the value that it passed to LAST_INSERT_ID.
func TestNumbersGivenOutByAnUpdate(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		for _, condition := range []string{"id = 1", "id = 1 AND SQRT(n) > 1", "id = 1 AND NOW() > '2001-01-01'"} {
			ctx, x := e.global()
			result, err := e.db.ExecContext(ctx, "UPDATE stock SET n = LAST_INSERT_ID(n + 1) WHERE "+condition)
			require.NoError(t, err)
			id, err := result.LastInsertId()
			require.NoError(t, err, condition)
			assert.EqualValues(t, 11, id)
			e.tc.rollback(x)
		}
	})
}
