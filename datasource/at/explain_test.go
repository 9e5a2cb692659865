package at_test

import (
	"database/sql/driver"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Explain must list as many round trips as the statement really takes.
func TestExplainCountsRoundTrips(t *testing.T) {
	check := func(t *testing.T, e *env, w *wire, statements ...string) {
		for _, text := range append(statements,
			"SELECT n FROM stock", "SELECT n FROM stock WHERE id = 1 FOR UPDATE",
			"UPDATE stock SET n = n + 1 WHERE id = 1", "UPDATE stock SET n = n + 1 WHERE n >= 30",
			"INSERT INTO stock (id, n) VALUES (9, 1)", "DELETE FROM stock WHERE id = 8",
		) {
			explained, err := at.Explain(t.Context(), e.inner, at.Config{Dialect: e.dialect}, text)
			require.NoError(t, err, text)
			trips := w.leastRoundTrips(int64(len(explained.RoundTrips)), func() {
				e.run("DELETE FROM stock WHERE id >= 8")
				e.run("INSERT INTO stock (id, n) VALUES (8, 1)")
			}, func() {
				ctx, x := e.global()
				defer e.tc.release(x)
				e.exec(ctx, text)
			})
			assert.Len(t, explained.RoundTrips, int(trips), text)
		}
	}
	t.Run("MariaDB", func(t *testing.T) {
		var w wire
		cfg, err := mysql.ParseDSN(testenv.MariaDB(t))
		require.NoError(t, err)
		cfg.DialFunc = w.dial
		connector, err := at.NewMySQL(cfg)
		require.NoError(t, err)
		check(t, open(t, schema.MySQL, connector, connector, settings{}, stock), &w, "INSERT INTO stock (id, n) VALUES (1, 1) ON DUPLICATE KEY UPDATE n = n + 1",
			"INSERT INTO stock (id, n) VALUES (4 + 5, 1)", "SELECT COUNT(*) FROM stock FOR UPDATE")
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		connector, w := countedPostgres(t)
		check(t, open(t, schema.PostgreSQL, connector, connector, settings{}, stock), w,
			"INSERT INTO stock (id, n) VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = stock.n + 1",
			"UPDATE stock SET n = n + 1 WHERE id = 1 RETURNING n", "UPDATE stock SET n = n + 1 WHERE id = 1 AND random() < 2")
	})
}

// closeCountingConnector counts the calls of Close. It cannot connect.
type closeCountingConnector struct {
	driver.Connector
	closes int
}

func (c *closeCountingConnector) Close() error {
	c.closes++
	return nil
}

func TestExplainClosesConnectorOnInvalidConfig(t *testing.T) {
	for _, cfg := range []at.Config{{}, {Dialect: schema.SQLite, Counters: "not a declaration"}} {
		connector := &closeCountingConnector{}
		_, err := at.Explain(t.Context(), connector, cfg, "SELECT 1")
		require.Error(t, err)
		assert.Equal(t, 1, connector.closes)
	}
}
