package datasource_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

// storedFunctions holds DDL by driver. credit and tip write stock, visit and audit write other tables, and total only reads.
var storedFunctions = map[string][]string{
	"mysql": {
		"CREATE TABLE visits (n INT)", "CREATE TABLE trail (n INT)",
		"CREATE FUNCTION credit() RETURNS INT DETERMINISTIC BEGIN UPDATE stock SET n = n + 5 WHERE id = 1; RETURN 1; END",
		"CREATE FUNCTION tip() RETURNS INT DETERMINISTIC RETURN credit()",
		"CREATE FUNCTION visit() RETURNS INT DETERMINISTIC BEGIN INSERT INTO visits VALUES (1); RETURN 1; END",
		"CREATE FUNCTION audit() RETURNS INT DETERMINISTIC BEGIN INSERT INTO trail VALUES (1); RETURN 1; END",
		"CREATE FUNCTION total() RETURNS INT DETERMINISTIC RETURN (SELECT SUM(n) FROM stock)",
	},
	"pgx": {
		"CREATE TABLE visits (n INT)", "CREATE TABLE trail (n INT)",
		"CREATE FUNCTION credit() RETURNS INT LANGUAGE sql AS 'UPDATE stock SET n = n + 5 WHERE id = 1 RETURNING 1'",
		"CREATE FUNCTION tip() RETURNS INT LANGUAGE sql AS 'SELECT credit()'",
		"CREATE FUNCTION visit() RETURNS INT LANGUAGE sql AS 'INSERT INTO visits VALUES (1) RETURNING 1'",
		"CREATE FUNCTION audit() RETURNS INT LANGUAGE sql AS 'INSERT INTO trail VALUES (1) RETURNING 1'",
		"CREATE FUNCTION total() RETURNS INT LANGUAGE sql AS 'SELECT SUM(n)::int FROM stock'",
	},
}

// withFunctions runs a test on each kind of server, with the table stock and storedFunctions.
func withFunctions(t *testing.T, test func(admin *shop, dsn string)) {
	run := func(name, driver string, database func(testing.TB) string) {
		t.Run(name, func(t *testing.T) {
			dsn := database(t)
			test(withStock(t, driver, dsn, storedFunctions[driver]...), dsn)
		})
	}
	run("PostgreSQL", "pgx", testenv.PostgreSQL)
	for _, server := range testenv.MySQLServers() {
		run(server.Name, "mysql", server.Database)
	}
}

func TestStrictRefusesFunctionsThatWrite(t *testing.T) {
	withFunctions(t, func(admin *shop, dsn string) {
		for _, cfg := range []datasource.Config{{}, {Mode: datasource.XA}, {AlsoXA: true}} {
			cfg.DSN, cfg.LocalTables, cfg.TrustedTriggers = dsn, "visits", "audit()"
			s := admin.service(cfg)
			for _, statement := range []string{
				"SELECT credit()", "SELECT COALESCE(tip /* ( */ (), 0)", "WITH c AS (SELECT credit() AS n) SELECT n FROM c",
				"INSERT INTO visits VALUES (credit())",
			} {
				assert.ErrorIs(s, s.explicit(nil, hotStock, statement)(s.Context()), datasource.ErrLocalWrite, statement)
				err := s.autocommit(statement)(s.Context())
				assert.ErrorIs(s, err, datasource.ErrLocalWrite, statement)
				assert.ErrorContains(s, err, "the function credit")
			}
			for _, statement := range []string{"SELECT total()", "SELECT visit()", "SELECT audit()", "SELECT 'credit()', REVERSE('a')"} {
				assert.NoError(s, s.explicit(nil, hotStock, statement)(s.Context()), statement)
				assert.NoError(s, s.autocommit(statement)(s.Context()), statement)
			}
		}
		assert.Equal(admin, 100, admin.number(hotStock))

		s := admin.service(datasource.Config{DSN: dsn, GlobalLocks: true, MaxConns: 1})
		assert.NoError(s, s.explicit(nil, hotStock, "SELECT total(), REVERSE('a')")(s.Context()))

		s = admin.service(datasource.Config{DSN: dsn})
		s.exec(datasource.AllowLocal(s.Context()), "SELECT credit()")
		assert.Equal(s, 105, admin.number(hotStock))
	})
}

func TestStrictAcceptsMigrationsOfFunctions(t *testing.T) {
	dsn := testenv.PostgreSQL(t)
	s := withStock(t, "pgx", dsn, storedFunctions["pgx"]...).service(datasource.Config{DSN: dsn})
	s.exec(t.Context(), "SELECT total(); COMMENT ON FUNCTION credit() IS 'adds five'")
	s.exec(t.Context(), "CREATE TABLE first (n INT); SELECT credit()")
	require.NoError(t, s.explicit(nil, "CREATE TABLE second (n INT)", "SELECT credit()")(t.Context()))
	s.exec(t.Context(), "CREATE OR REPLACE FUNCTION total() RETURNS INT LANGUAGE sql AS 'SELECT credit()'")
	assert.ErrorIs(t, s.autocommit("SELECT total()")(t.Context()), datasource.ErrLocalWrite)
	assert.Equal(t, 110, s.number(hotStock))
}

func TestStrictRefusesHiddenFunctionsThatWrite(t *testing.T) {
	withConnectionLimit(t, 10, storedFunctions["mysql"], func(s, _ *shop) {
		assert.ErrorIs(s, s.autocommit("SELECT tip()")(s.Context()), datasource.ErrLocalWrite)
		assert.Equal(s, 200, s.number("SELECT total()"))
	})
}

// A program that takes a lock first must then see the latest rows, so the lookup must not start MySQL's snapshot.
func TestLookingUpAFunctionLeavesNoSnapshot(t *testing.T) {
	withConnectionLimit(t, 10, nil, func(s, admin *shop) {
		tx, err := s.db.BeginTx(s.Context(), nil)
		require.NoError(s, err)
		defer tx.Rollback()
		var n int
		require.NoError(s, tx.QueryRow("SELECT GET_LOCK(DATABASE(), 0)").Scan(&n))
		admin.exec(s.Context(), takeHot)
		require.NoError(s, tx.QueryRow(hotStock).Scan(&n))
		assert.Equal(s, 99, n)
	})
}

func TestFunctionsThatReadNeedNoSecondConnection(t *testing.T) {
	ddl := []string{"CREATE FUNCTION total() RETURNS INT READS SQL DATA RETURN (SELECT SUM(n) FROM stock)"}
	withConnectionLimit(t, 2, ddl, func(s, _ *shop) { assert.Equal(s, 200, s.number("SELECT total() + SIGN(0)")) })
}

func TestAnUnfencedActionCallsNoFunctionThatWrites(t *testing.T) {
	withFunctions(t, func(admin *shop, dsn string) {
		c := connect(admin.T, client.Config{})
		db := byOpen(admin.T, c, datasource.Config{Driver: admin.driver, DSN: dsn})
		defer db.Close()
		s := &shop{T: admin.T, db: db}
		try := func(ctx context.Context, function string) error {
			statement := "SELECT " + function
			return errors.Join(s.explicit(&sql.TxOptions{}, statement)(ctx), s.autocommit(statement)(ctx))
		}
		nothing := func(context.Context, string) error { return nil }
		action, err := tcc.Register(s.Context(), c.RM(), tcc.Action[string]{Name: "call", Try: try, Confirm: nothing, Cancel: nothing})
		require.NoError(s, err)
		for function, want := range map[string]error{"total()": nil, "tip()": datasource.ErrUnfencedWrite} {
			assert.ErrorIs(s, c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error { return action.Try(ctx, function) }), want)
		}
		assert.Equal(s, 100, admin.number(hotStock))
	})
}
