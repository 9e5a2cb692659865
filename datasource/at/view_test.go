package at_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// AT supports changes through a view that shows the rows of a single table, including their keys.
func TestChangesThroughViews(t *testing.T) {
	const all = "MySQL MariaDB PostgreSQL"
	checkEveryday(t, []everyday{
		{"UPDATE cheap SET amount = amount + 1 WHERE label = ?", []any{"a"}, all},
		{"UPDATE cheap AS c SET amount = 9 WHERE c.label IN (SELECT code FROM price)", nil, all},
		{"UPDATE cheap SET number = 1, label = 'new' WHERE number = 1", nil, all},
		{"UPDATE cheap SET amount = 0 ORDER BY amount DESC LIMIT 1", nil, "MySQL MariaDB"},
		{"UPDATE cheap SET amount = 0 WHERE amount > ? RETURNING number, label", []any{1}, "PostgreSQL"},
		{"DELETE FROM cheap WHERE amount > ?", []any{1}, all},
		{"DELETE FROM cheap", nil, all},
		{"DELETE FROM cheap WHERE amount > 1 RETURNING label", nil, "PostgreSQL"},
		{"INSERT INTO cheap (label, amount) VALUES (?, ?), ('y', 8)", []any{"x", 7}, all},
		{"INSERT INTO cheap VALUES (70, 7, 'x')", nil, all},
		{"INSERT INTO cheap (label) VALUES ('x') RETURNING number, amount", nil, "MariaDB PostgreSQL"},
		{"INSERT INTO cheap (label, amount) VALUES ('a', 7), ('x', 7) ON DUPLICATE KEY UPDATE amount = 8", nil, "MySQL MariaDB"},
		{"INSERT INTO cheap (label, amount) VALUES ('a', 7), ('x', 7) ON CONFLICT DO NOTHING", nil, "PostgreSQL"},
		{"SELECT label FROM cheap WHERE amount > 1 ORDER BY number FOR UPDATE", nil, all},
		{"SELECT label FROM cheap ORDER BY number LIMIT 1 FOR UPDATE", nil, all},
	}, "CREATE VIEW cheap AS SELECT p.id AS number, n AS amount, code AS label FROM product p WHERE n < 4 OR code <> 'd, from'")
}

// Other changes through views are refused.
func TestUnclearViewsAreRefused(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		e.createProducts()
		e.restockFor("")
		before := e.rows()
		views := map[string]string{
			"keyless": "SELECT code, n FROM product", "counted": "SELECT code, COUNT(*) AS n FROM product GROUP BY code",
			"joined": "SELECT p.id, p.n, p.code FROM product p JOIN price q ON q.code = p.code", "computed": "SELECT id, n + 1 AS n, code FROM product",
		}
		for name, query := range views {
			e.run("CREATE VIEW " + name + " AS " + query)
			if e.dialect == schema.SQLite {
				e.run("CREATE TRIGGER at_" + name + " INSTEAD OF UPDATE ON " + name + " BEGIN DELETE FROM product; END")
			}
			ctx, _ := e.global()
			_, err := e.db.ExecContext(ctx, "UPDATE "+name+" SET n = 5 WHERE code = 'a'")
			require.ErrorIs(t, err, meta.ErrNotATable, name)
		}
		require.Equal(t, before, e.rows())
	})
}

// If AT refuses a change of a table, it also refuses that change through a view.
func TestAViewHidesNothing(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE item (id INT PRIMARY KEY, n INT)", "CREATE VIEW items AS SELECT * FROM item", "INSERT INTO item VALUES (1, 1)",
		"CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
	ctx, _ := e.global()
	_, err := e.db.ExecContext(ctx, "UPDATE items SET id = random() * 9")
	require.ErrorIs(t, err, at.ErrPrimaryKeyChanged)
	e.run("CREATE TRIGGER other INSTEAD OF UPDATE ON items FOR EACH ROW EXECUTE FUNCTION f()")
	_, err = e.db.ExecContext(ctx, "UPDATE items SET n = 2")
	require.ErrorIs(t, err, meta.ErrNotATable)
}

// No global transaction can lock the rows of a table without a key.
func TestLockingTablesWithoutKeys(t *testing.T) {
	onEachDatabase(t, settings{}, []string{
		"CREATE TABLE bare (n INTEGER)", "INSERT INTO bare VALUES (1)", "CREATE VIEW shown AS SELECT n FROM bare",
		"CREATE TABLE keyed (id INTEGER PRIMARY KEY)", "INSERT INTO keyed VALUES (1)",
	}, func(t *testing.T, e *env) {
		for _, from := range []string{"bare", "shown", "bare JOIN keyed ON id = n", "bare JOIN bare AS b ON b.n = bare.n"} {
			if from == "shown" && e.dialect == schema.SQLite {
				continue // SQLite's views are not updatable.
			}
			ctx, _ := e.global()
			rows, err := e.db.QueryContext(ctx, "SELECT 1 FROM "+from+" FOR UPDATE")
			require.NoError(t, err, from)
			require.True(t, rows.Next(), from)
			require.NoError(t, rows.Close())
		}
	})
}

// A change is committed after the query for the before image has begun. The statement's subquery would now select another row.
func TestAnUpdateThroughAViewThatFindsAnotherRow(t *testing.T) {
	const take = "UPDATE jobs SET state = 'mine' WHERE id = (SELECT min(id) FROM job WHERE state = 'new')"
	e := openPostgres(t, settings{}, []string{"CREATE TABLE job (id INT PRIMARY KEY, state TEXT)", "INSERT INTO job VALUES (1, 'new'), (2, 'new')",
		"CREATE VIEW jobs AS SELECT * FROM job"})
	other, err := e.plain.Begin()
	require.NoError(t, err)
	_, err = other.Exec("UPDATE job SET state = 'theirs' WHERE id = 1")
	require.NoError(t, err)
	ctx, x := e.global()
	taken := make(chan error, 1)
	go func() {
		_, err := e.db.ExecContext(ctx, take)
		taken <- err
	}()
	require.Eventually(t, func() bool {
		return e.dump("SELECT COUNT(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'") == "1\n"
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, other.Commit())
	require.NoError(t, <-taken)
	require.Equal(t, "1|mine\n2|new\n", e.dump("SELECT * FROM job ORDER BY id"), "as in an ordinary transaction")
	e.tc.rollback(x)
	require.Equal(t, "1|theirs\n2|new\n", e.dump("SELECT * FROM job ORDER BY id"))
}

func TestTooManyValuesForAView(t *testing.T) {
	onMySQL(t, settings{}, append(slices.Clone(stock), "CREATE VIEW ids AS SELECT id FROM stock"), func(t *testing.T, e *env) {
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, "INSERT INTO ids VALUES (70, RAND())")
		require.Error(t, err)
	})
}
