//go:build linux

package sharding

import (
	"context"
	"database/sql"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// openAT opens a server in AT mode.
func openAT(t *testing.T, s server, without client.Safeguard) (*client.Client, *sql.DB, error) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "bank", Without: without})
	require.NoError(t, err)
	t.Cleanup(func() { c.Close(context.Background()) })
	cfg := datasource.Config{Driver: s.driver, DSN: s.dsn, ResourceID: "bank"}
	if s.replace == nil {
		db, err := datasource.Open(t.Context(), c.RM(), cfg)
		if err == nil {
			t.Cleanup(func() { db.Close() })
		}
		return c, db, err
	}
	connector, err := datasource.Wrap(t.Context(), c.RM(), s, cfg)
	if err != nil {
		return c, nil, err
	}
	return c, open(t, connector), nil
}

// expectUnsafe checks that AT refuses a server for the given reason, even if the client has turned off the safeguards
// of data sources.
func expectUnsafe(t *testing.T, s server, reason string) {
	for _, without := range []client.Safeguard{0, client.CommittedReads | client.StrictWrites} {
		_, _, err := openAT(t, s, without)
		require.ErrorContains(t, err, reason)
	}
}

// expectWorking checks that AT commits and rolls back on account 1.
func expectWorking(t *testing.T, s server) {
	c, db, err := openAT(t, s, 0)
	require.NoError(t, err)
	before := balance(t.Context(), t, db, 1)
	for _, result := range []error{nil, errDeclined} {
		require.ErrorIs(t, c.TM().Run(t.Context(), tm.Options{Name: "credit"}, func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, credit)
			require.NoError(t, err)
			return result
		}), result)
		require.Equal(t, before+1, balance(t.Context(), t, db, 1))
	}
}

func TestStandInsForVitessAndTiDB(t *testing.T) {
	const (
		target, shards = "SHOW VITESS_TARGET", "SHOW VITESS_SHARDS"
		allShards      = "SELECT 'whole/0' AS Shards UNION SELECT 'whole2/-80' UNION SELECT 'whole2/80-'"
		variables      = "SHOW VARIABLES WHERE Variable_name IN ('tidb_enable_noop_functions', 'tidb_enable_shared_lock_promotion')"
		failure        = "SELECT * FROM no_such_table"
	)
	vitess := func(keyspace, shardsQuery string) map[string]string {
		return map[string]string{target: "SELECT '" + keyspace + "' AS Target", shards: shardsQuery}
	}
	tidb := func(noop, promotion string) map[string]string {
		query := "SELECT 'tidb_enable_noop_functions', '" + noop + "'"
		if promotion != "" {
			query += " UNION SELECT 'tidb_enable_shared_lock_promotion', '" + promotion + "'"
		}
		return map[string]string{variables: query}
	}
	dsn := testenv.MariaDB(t)
	createTables(t, server{driver: "mysql", dsn: dsn}, "account", 1)
	for name, c := range map[string]struct {
		replace map[string]string
		reason  string // empty if the server is safe
	}{
		"unsharded keyspace":       {vitess("whole", allShards), ""},
		"with a tablet type":       {vitess("whole@primary", allShards), ""},
		"sharded keyspace":         {vitess("whole2@primary", allShards), "Vitess, which commits each shard separately"},
		"no keyspace":              {vitess("@primary", allShards), "name a serving keyspace"},
		"shards unknown":           {vitess("whole", failure), "ask Vitess for the shards"},
		"target unknown":           {map[string]string{target: failure}, "ask whether the server is Vitess"},
		"only the version tells":   {map[string]string{"SELECT VERSION()": "SELECT '8.4.6-Vitess'"}, "ask Vitess for the session's keyspace"},
		"version unknown":          {map[string]string{"SELECT VERSION()": failure}, "the database may be sharded"},
		"TiDB by default":          {tidb("OFF", "OFF"), "add tidb_enable_shared_lock_promotion=ON"},
		"TiDB ignores the clause":  {tidb("ON", "OFF"), "add tidb_enable_shared_lock_promotion=ON"},
		"TiDB before 8.3":          {tidb("ON", ""), "TiDB 8.3 or later"},
		"TiDB promotes the locks":  {tidb("OFF", "ON"), ""},
		"variables cannot be read": {map[string]string{variables: failure}, "ask whether the server is TiDB"},
	} {
		t.Run(name, func(t *testing.T) {
			s := server{"mysql", dsn, c.replace}
			if c.reason == "" {
				expectWorking(t, s)
				return
			}
			expectUnsafe(t, s, c.reason)
		})
	}
}

func TestVitess(t *testing.T) {
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		testenv.MySQL(t) // installs MySQL
		testenv.RunInNamespace(t, proxyVariable+"="+testenv.VitessProgram(t))
		return
	}
	for name, options := range map[string][]string{"default": nil, "with MySQL's version": {"--mysql-server-version", "8.4.2"}} {
		t.Run(name, func(t *testing.T) {
			dsn := testenv.Vitess(t, os.Getenv(proxyVariable), options...)
			expectUnsafe(t, server{driver: "mysql", dsn: dsn + "split"}, "Vitess, which commits each shard separately")
			expectUnsafe(t, server{driver: "mysql", dsn: dsn + "split@primary"}, "Vitess, which commits each shard separately")
			expectUnsafe(t, server{driver: "mysql", dsn: dsn}, "name a serving keyspace")

			whole := server{driver: "mysql", dsn: dsn + "whole"}
			db := open(t, whole)
			require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.MySQL))
			execute(t, db, "CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)")
			execute(t, db, "INSERT INTO account VALUES (1, 100)")
			expectWorking(t, whole)

			c, _, err := openAT(t, whole, 0)
			require.NoError(t, err)
			for _, keyspace := range []string{"whole", "split"} {
				_, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "mysql", DSN: dsn + keyspace, Mode: datasource.XA})
				require.Error(t, err, "XA on %s", keyspace)
			}
		})
	}
}
