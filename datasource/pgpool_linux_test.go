package datasource_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

// firstOfTheirTransactions are writes before which AT must itself read from the database. Tests run each as the first
// statement of a local transaction.
var firstOfTheirTransactions = []string{
	"INSERT INTO item VALUES (3, 0) ON CONFLICT (id) DO UPDATE SET n = item.n + 1",
	"INSERT INTO item VALUES ((SELECT MAX(id) FROM item), 0) ON CONFLICT (id) DO UPDATE SET n = item.n + 1",
	"UPDATE item SET n = n + 1 WHERE n = 10",
	"DELETE FROM item WHERE id = 2",
	"INSERT INTO item VALUES (5, 50)",
}

// The internal reads of AT and XA must go to the primary, even if a proxy sends reads to a replica that lags far
// behind.
func TestBehindAProxyThatSplitsReads(t *testing.T) {
	_, primary := testenv.OwnPostgreSQL(t)
	prepared(t, "pgx", primary)
	direct, err := sql.Open("pgx", primary)
	require.NoError(t, err)
	defer direct.Close()
	run := func(statements ...string) {
		t.Helper()
		for _, statement := range statements {
			_, err := direct.Exec(statement)
			require.NoError(t, err, statement)
		}
	}
	run("CREATE TABLE item (id INT PRIMARY KEY, n INT)", "INSERT INTO item VALUES (1, 1)",
		"CREATE TABLE part (id INT PRIMARY KEY, item INT REFERENCES item ON DELETE CASCADE)")
	replica := testenv.PostgreSQLReplica(t, primary)

	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	through := func(settings ...string) *shop {
		db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "pgx", DSN: testenv.PgpoolII(t, primary, replica, settings...), AlsoXA: true})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		return &shop{T: t, tm: c.TM(), driver: "pgx", db: db}
	}

	const balanced = "disable_load_balance_on_write = 'off'" // also send reads that follow a write to the replica
	s := through(balanced)
	const before, after = "1:10 2:20 3:30 4:40 6:60 7:70 parts 2", "1:11 3:31 4:40 5:50 6:60 7:71 parts 0"
	for _, mode := range []string{"AT", "XA"} {
		for _, commit := range []bool{false, true} {
			name, want := mode+" rolls back", before
			if commit {
				name, want = mode+" commits", after
			}
			t.Run(name, func(t *testing.T) {
				run("DELETE FROM item", "INSERT INTO item VALUES (1, 10), (2, 20), (3, 30), (4, 40), (6, 60), (7, 70)", "INSERT INTO part VALUES (1, 2), (2, 2)")
				require.Equal(t, 1, s.number("SELECT SUM(n) FROM item"), "the proxy reads from the replica")
				ctx, end := s.begin()
				if mode == "XA" {
					ctx = datasource.WithXA(ctx)
				}
				var n int
				require.NoError(t, s.db.QueryRowContext(ctx, "SELECT n FROM item WHERE id = 6 FOR UPDATE").Scan(&n))
				assert.Equal(t, 60, n)
				for _, statement := range firstOfTheirTransactions {
					_, err := s.db.ExecContext(ctx, statement)
					assert.NoError(t, err, statement)
				}
				if mode == "XA" {
					require.NoError(t, direct.QueryRow("SELECT n FROM item WHERE id = 1").Scan(&n))
					assert.Equal(t, 10, n, "an XA branch hides its changes")
				}
				end(commit)
				var rows string
				require.NoError(t, direct.QueryRow("SELECT string_agg(id || ':' || n, ' ' ORDER BY id) || ' parts ' || (SELECT COUNT(*) FROM part) FROM item").Scan(&rows))
				assert.Equal(t, want, rows)
			})
		}
	}

	t.Run("a query that goes to the replica is refused", func(t *testing.T) { testQueriesBehindPgpool(t, primary, replica) })

	t.Run("a proxy that takes every function for harmless", func(t *testing.T) {
		run("INSERT INTO item VALUES (2, 20)", "INSERT INTO part VALUES (1, 2)") // the replica does not have this row of part
		refusedOnAReplica(through(balanced, "read_only_function_list = '.*'"))
	})
}

func refusedOnAReplica(s *shop) {
	ctx, end := s.begin()
	_, err := s.db.ExecContext(ctx, "DELETE FROM item WHERE id = 2")
	require.ErrorContains(s, err, "a proxy sent this read to a replica")
	end(false)
}

func testQueriesBehindPgpool(t *testing.T, primary, replica string) {
	s := connectShop(t, datasource.Config{Driver: "pgx", DSN: testenv.PgpoolII(t, primary, replica)})
	require.ErrorIs(t, s.inGlobal(s.autocommit("SELECT n FROM item WHERE id = 1")), datasource.ErrReplicaRead)
	require.NoError(t, s.inGlobal(s.autocommit("SELECT n FROM item WHERE id = 1 FOR UPDATE")))
}
