package at_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A change that is too large for the coordinator is refused before it runs, with an error that names the limit. The
// local transaction's other changes are not lost.
func TestTooLargeChangesAreRefusedFirst(t *testing.T) {
	const batches, rows = 4, 1000
	long := strings.Repeat("桥", 755) // 9 MB of keys in all
	ddl := []string{"CREATE TABLE wide (id VARCHAR(760) PRIMARY KEY, n INT)", "CREATE TABLE other (id INT PRIMARY KEY, n INT)", "INSERT INTO other VALUES (1, 1)"}
	onEachDialect(t, settings{}, ddl, func(t *testing.T, e *env) {
		for batch := range batches {
			values := make([]string, rows)
			for i := range values {
				values[i] = fmt.Sprintf("('%s%05d', 0)", long, batch*rows+i)
			}
			e.run("INSERT INTO wide VALUES " + strings.Join(values, ", "))
		}
		const all = "SELECT COUNT(*), SUM(n) FROM wide"
		before := e.dump(all)
		ctx, x := e.global()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE other SET n = 2")
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE wide SET n = 1")
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		require.ErrorContains(t, err, "4000 rows")
		require.ErrorContains(t, err, "8 MiB")
		require.ErrorContains(t, err, "change fewer rows")
		_, err = tx.ExecContext(ctx, "UPDATE other SET n = n + 1")
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		assert.Equal(t, "1|3\n", e.dump("SELECT * FROM other"))
		assert.Equal(t, before, e.dump(all))
		e.tc.rollback(x)
		assert.Equal(t, "1|1\n", e.dump("SELECT * FROM other"))

		tx, err = e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "DELETE FROM wide")
		require.ErrorContains(t, err, "8 MiB")
		if e.dialect == schema.PostgreSQL { // PostgreSQL returns the rows only as it deletes them.
			require.ErrorIs(t, tx.Commit(), at.ErrMustRollBack)
		} else {
			require.NoError(t, tx.Commit())
		}
		assert.Equal(t, before, e.dump(all))
	})
}
