package datasource_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// The servers differ in how the queries of a UNION take locks. On every server, each query must read the latest rows,
// as the UPDATE itself does, and not the transaction's snapshot.
func TestUnionInASubquery(t *testing.T) {
	lockKeys := map[string]string{
		"id IN (SELECT a FROM pick UNION SELECT b FROM pick)":                            "t:1,2",
		"id NOT IN (SELECT a FROM pick UNION ALL SELECT b FROM pick UNION SELECT 0)":     "t:3",
		"(id, id) IN (SELECT a, a FROM pick UNION (SELECT b, b FROM pick))":              "t:1,2",
		"id = (SELECT a FROM pick UNION SELECT b FROM pick ORDER BY 1 LIMIT 1)":          "t:1",
		"id = ANY (SELECT * FROM (SELECT a FROM pick UNION SELECT b FROM pick) AS x)":    "t:1,2",
		"EXISTS (SELECT 1 FROM pick WHERE a = id UNION SELECT 1 FROM pick WHERE b = id)": "t:1,2",
	}
	oldest := testenv.MySQLServer{Name: "oldest MySQL", Database: testenv.OldestMySQL}
	for _, server := range append(testenv.MySQLServers(), oldest) {
		t.Run(server.Name, func(t *testing.T) {
			var c coordinator
			dsn := server.Database(t)
			prepared(t, "mysql", dsn)
			db, err := datasource.Open(t.Context(), &c, datasource.Config{Driver: "mysql", DSN: dsn})
			require.NoError(t, err)
			defer db.Close()
			outside := func(statements ...string) {
				for _, statement := range statements {
					_, err := db.ExecContext(datasource.AllowLocal(t.Context()), statement)
					require.NoError(t, err)
				}
			}
			outside("CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)",
				"CREATE TABLE pick (a int, b int)", "INSERT INTO pick VALUES (0, 0)")
			for condition, want := range lockKeys {
				outside("UPDATE pick SET a = 0, b = 0")
				tx, err := db.BeginTx(xid.NewContext(t.Context(), someXID), nil)
				require.NoError(t, err)
				require.NoError(t, tx.QueryRow("SELECT a FROM pick").Scan(new(int)))
				outside("UPDATE pick SET a = 1, b = 2")
				known := len(c.branches)
				_, err = tx.Exec("UPDATE t SET n = n + 1 WHERE " + condition)
				require.NoError(t, err, condition)
				require.NoError(t, tx.Commit())
				require.Len(t, c.branches, known+1, condition)
				require.Equal(t, want, c.branches[known].LockKey, condition)
			}
		})
	}
}
