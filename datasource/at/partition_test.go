package at_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/rm"
)

// The rows of a partitioned table are changed and restored like the rows of any other table.
func TestPartitionedTables(t *testing.T) {
	check := func(t *testing.T, e *env, statements ...string) {
		e.run("INSERT INTO visit VALUES (1, 1, 'a'), (2, 11, 'b'), (3, 21, 'c')")
		before := e.dump("SELECT * FROM visit ORDER BY id")
		for _, statement := range append(statements,
			"INSERT INTO visit VALUES (4, 2, 'd'), (5, 12, 'e')", "UPDATE visit SET note = 'x' WHERE id < 3", "DELETE FROM visit WHERE day > 5", "DELETE FROM visit") {
			ctx, x := e.global()
			e.exec(ctx, statement)
			assert.NotEqual(t, before, e.dump("SELECT * FROM visit ORDER BY id"), statement)
			e.tc.rollback(x)
			require.Equal(t, before, e.dump("SELECT * FROM visit ORDER BY id"), statement)
			assert.Equal(t, "0", e.undoRows())
		}
		ctx, x := e.global()
		defer e.tc.rollback(x)
		rows, err := e.db.QueryContext(ctx, "SELECT note FROM visit WHERE id = 2 FOR UPDATE")
		require.NoError(t, err)
		assert.Equal(t, []string{"b"}, column(t, rows, nil))
	}
	table := "CREATE TABLE visit (id INT NOT NULL, day INT NOT NULL, note VARCHAR(9), PRIMARY KEY (id, day)) PARTITION BY RANGE (day)"
	onMySQL(t, settings{}, []string{table + " (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN MAXVALUE)"}, func(t *testing.T, e *env) {
		check(t, e, "REPLACE INTO visit VALUES (1, 1, 'z'), (9, 9, 'new')")
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		e := onPostgres(t, settings{config: func(c *at.Config) { c.LockWait = 1 }}, table, "CREATE TABLE visit_a PARTITION OF visit FOR VALUES FROM (0) TO (10)",
			"CREATE TABLE visit_b PARTITION OF visit FOR VALUES FROM (10) TO (99) PARTITION BY RANGE (day)", "CREATE TABLE visit_c PARTITION OF visit_b DEFAULT")
		check(t, e, "INSERT INTO visit VALUES (1, 1, 'z'), (9, 9, 'new') ON CONFLICT (id, day) DO UPDATE SET note = excluded.note",
			"INSERT INTO visit VALUES (1, 1, 'z'), (9, 9, 'new') ON CONFLICT DO NOTHING",
			"WITH gone AS (DELETE FROM visit WHERE day < 15 RETURNING *) INSERT INTO visit SELECT id + 10, day, note FROM gone",
			"WITH changed AS (UPDATE visit SET note = 'w' WHERE day > 5 RETURNING id) SELECT * FROM changed",
			"UPDATE visit SET note = 'r' WHERE random() < 2")

		// A row has the same global lock whether a statement names its partition or the parent table.
		ctx, x := e.global()
		e.exec(ctx, "UPDATE visit_c SET note = 'x' WHERE id = 2")
		other, _ := e.global()
		_, err := e.db.ExecContext(other, "UPDATE visit SET note = 'y' WHERE id = 2")
		require.ErrorIs(t, err, rm.ErrLockConflict)
		e.tc.rollback(x)
	})
}

// If images cannot hold a column's values, AT refuses only the statements that change that column.
func TestColumnsThatNoImageHolds(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE place (id INT PRIMARY KEY, name TEXT, at POINT, price MONEY, weights FLOAT8[])",
		"INSERT INTO place VALUES (1, 'a', '(1,2)', '1.50', '{0.1,2}')")
	before := e.dump("SELECT * FROM place")
	ctx, x := e.global()
	e.exec(ctx, "UPDATE place SET name = 'b'")
	e.exec(ctx, "INSERT INTO place VALUES (2, 'c', '(3,4)', '2', '{}')")
	e.exec(ctx, "UPDATE place SET name = 'd' WHERE id = 2")
	e.exec(ctx, "UPDATE place SET at = '(0,0)', weights[1] = 0")
	for _, statement := range []string{"UPDATE place SET price = 0", "DELETE FROM place"} {
		_, err := e.db.ExecContext(ctx, statement)
		require.ErrorContains(t, err, "whose values AT cannot keep exactly", statement)
	}
	assert.Equal(t, "2\n", e.dump("SELECT COUNT(*) FROM place"))
	e.tc.rollback(x)
	assert.Equal(t, before, e.dump("SELECT * FROM place"))
}
