package datasource_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

// withStock returns a shop with a plain connection pool. It creates the same table stock as onPools, and then runs the
// statements in ddl.
func withStock(t *testing.T, driver, dsn string, ddl ...string) *shop {
	prepared(t, driver, dsn)
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	s := &shop{T: t, driver: driver, db: db}
	s.exec(t.Context(), "CREATE TABLE stock (id INT PRIMARY KEY, n INT)")
	s.exec(t.Context(), "INSERT INTO stock VALUES (1, 100), (2, 100)")
	for _, statement := range ddl {
		s.exec(t.Context(), statement)
	}
	return s
}

// service returns a shop whose database is opened as a data source with cfg, using the same driver as s.
func (s *shop) service(cfg datasource.Config) *shop {
	c, err := client.Open(s.Context(), client.Config{Addresses: []string{servertest.Start(s.T)}, ApplicationID: "shop"})
	require.NoError(s, err)
	s.Cleanup(func() { assert.NoError(s, c.Close(context.Background())) })
	cfg.Driver = s.driver
	db := byOpen(s.T, c, cfg)
	s.Cleanup(func() { assert.NoError(s, db.Close()) })
	return &shop{T: s.T, tm: c.TM(), driver: s.driver, db: db}
}

// withConnectionLimit runs a test as a MySQL user who has few privileges and may open at most limit connections. Phase
// two takes one of these connections.
func withConnectionLimit(t *testing.T, limit int, ddl []string, test func(s, admin *shop)) {
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			cfg, err := mysql.ParseDSN(server.Database(t))
			require.NoError(t, err)
			admin := withStock(t, "mysql", cfg.FormatDSN(), ddl...)
			cfg.User, cfg.Passwd = "u"+rand.Text(), "secret"
			admin.exec(t.Context(), fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'secret' WITH MAX_USER_CONNECTIONS %d", cfg.User, limit))
			t.Cleanup(func() { admin.exec(context.Background(), "DROP USER "+cfg.User) })
			admin.exec(t.Context(), "GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON * TO "+cfg.User)
			test(admin.service(datasource.Config{DSN: cfg.FormatDSN()}), admin)
		})
	}
}

func TestSideConnectionsYieldToTheApplication(t *testing.T) {
	withConnectionLimit(t, 3, nil, func(s, _ *shop) {
		ctx, end := s.begin()
		require.NoError(s, s.explicit(nil, takeHot, "UPDATE stock SET n = 0 WHERE n = 100")(ctx))
		for range 2 {
			conn, err := s.db.Conn(ctx)
			require.NoError(s, err)
			defer conn.Close()
		}
		end(false)
	})
}

func TestHiddenFunctionsNeedNoSecondConnection(t *testing.T) {
	withConnectionLimit(t, 2, []string{
		"CREATE TABLE calls (n INT)",
		"CREATE FUNCTION tally() RETURNS INT RETURN (SELECT COUNT(*) + 7 FROM calls)",
		"CREATE FUNCTION spend() RETURNS INT BEGIN INSERT INTO calls VALUES (1); RETURN 7; END",
	}, func(s, admin *shop) {
		ctx, end := s.begin()
		// The first write makes AT read the table's schema, using EXPLAIN statements that the server counts as writes.
		assert.NoError(s, s.autocommit("UPDATE stock SET n = tally()")(ctx))
		for function, want := range map[string]error{"tally()": nil, "spend()": datasource.ErrUnsupported} {
			assert.ErrorIs(s, s.db.QueryRowContext(ctx, "SELECT "+function).Scan(new(int)), want)
			for _, statement := range []string{"SELECT " + function, "UPDATE stock SET n = " + function} {
				assert.ErrorIs(s, s.autocommit(statement)(ctx), want, statement)
				assert.ErrorIs(s, s.explicit(nil, takeHot, statement)(ctx), want, statement)
			}
		}
		end(false)
		assert.Equal(s, 100, admin.number(hotStock))
		assert.Zero(s, admin.number("SELECT COUNT(*) FROM calls"))
	})
}

func TestReadingASchemaOnTheOnlyConnectionLeavesNoSnapshot(t *testing.T) {
	withConnectionLimit(t, 2, nil, func(s, admin *shop) {
		ctx, _ := s.begin()
		tx, err := s.db.BeginTx(ctx, nil)
		require.NoError(s, err)
		defer tx.Rollback()
		_, err = tx.Exec("SELECT n FROM stock WHERE id = 2 FOR UPDATE")
		require.NoError(s, err)
		admin.exec(s.Context(), takeHot)
		var n int
		require.NoError(s, tx.QueryRow(hotStock).Scan(&n))
		assert.Equal(s, 99, n)
	})
}
