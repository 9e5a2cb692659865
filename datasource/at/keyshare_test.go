package at_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// An uncommitted order holds a KEY SHARE lock on its stock row, and a busy shop always has an uncommitted order. If
// that lock does not block a statement in plain SQL, it must not block either phase of AT.
func TestOpenOrdersBlockNeitherPhase(t *testing.T) {
	e := onPostgres(t, settings{urlSuffix: "&lock_timeout=2s"},
		"CREATE TABLE shelf (id int PRIMARY KEY)", "INSERT INTO shelf VALUES (1)",
		"CREATE TABLE stock (id int PRIMARY KEY, sku text UNIQUE, n int, shelf int REFERENCES shelf ON DELETE SET NULL)",
		"INSERT INTO stock VALUES (1, 'tea', 100, 1)", "CREATE VIEW offer AS SELECT id, n FROM stock",
		"CREATE TABLE line (id serial PRIMARY KEY, stock int REFERENCES stock, sku text REFERENCES stock (sku) ON UPDATE CASCADE)")
	const order = "INSERT INTO line (stock, sku) VALUES (1, 'tea')"
	buyer, err := e.plain.Begin()
	require.NoError(t, err)
	defer buyer.Rollback()
	_, err = buyer.Exec(order)
	require.NoError(t, err)

	for name, statement := range map[string]string{
		"a debit":       "UPDATE stock SET n = n - 1 WHERE id = 1",
		"a whole row":   "UPDATE stock SET id = 1, sku = 'tea', n = 99 WHERE id = 1",
		"a view":        "UPDATE offer SET n = n - 1 WHERE id IN (SELECT 1)",
		"an upsert":     "INSERT INTO stock (id, n) VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET n = stock.n + 5",
		"a foreign key": "DELETE FROM shelf WHERE id = 1",
	} {
		t.Run(name, func(t *testing.T) {
			ctx, x := e.in(t).global()
			require.NoError(t, e.transact(ctx, order, statement))
			e.tc.rollback(x)
			require.Equal(t, "1|tea|100|1|0\n", e.dump("SELECT *, (SELECT count(*) FROM line) FROM stock"))
		})
	}
}
