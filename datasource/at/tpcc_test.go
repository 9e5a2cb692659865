package at_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// wholesale has the tables and keys of TPC-C, with fewer columns.
var wholesale = []struct{ name, columns, rows string }{
	{"warehouse", "w INT PRIMARY KEY, tax DECIMAL(4,4), ytd DECIMAL(12,2)", "(1, 0.1, 100)"},
	{"district", "w INT, d INT, ytd DECIMAL(12,2), next_o INT, PRIMARY KEY (w, d)", "(1, 1, 100, 2)"},
	{"customer", "w INT, d INT, c INT, name VARCHAR(16), balance DECIMAL(12,2), payments INT, deliveries INT, PRIMARY KEY (w, d, c)", "(1, 1, 1, 'ABLE', 0, 1, 0)"},
	{"history", "w INT, d INT, c INT, paid TIMESTAMP NULL, amount DECIMAL(6,2), note VARCHAR(24), FOREIGN KEY (w, d, c) REFERENCES customer (w, d, c)", "(1, 1, 1, NULL, 10, 'first')"},
	{"orders", "w INT, d INT, o INT, c INT, entered TIMESTAMP NULL, carrier INT, PRIMARY KEY (w, d, o)", "(1, 1, 1, 1, NULL, NULL)"},
	{"new_order", "w INT, d INT, o INT, PRIMARY KEY (w, d, o), FOREIGN KEY (w, d, o) REFERENCES orders (w, d, o)", "(1, 1, 1)"},
	{"order_line", "w INT, d INT, o INT, n INT, i INT, amount DECIMAL(6,2), delivered TIMESTAMP NULL, PRIMARY KEY (w, d, o, n), FOREIGN KEY (w, d, o) REFERENCES orders (w, d, o)", "(1, 1, 1, 1, 1, 5, NULL)"},
	{"item", "i INT PRIMARY KEY, price DECIMAL(5,2)", "(1, 5), (2, 7.5)"},
	{"stock", "w INT, i INT, quantity INT, ordered INT, PRIMARY KEY (w, i)", "(1, 1, 50, 0), (1, 2, 12, 0)"},
}

// wholesaleWork has the TPC-C transactions New-Order, Payment, Order-Status, Delivery and Stock-Level. Each placeholder
// takes a timestamp.
var wholesaleWork = [][]string{{
	"SELECT name, tax FROM customer JOIN warehouse USING (w) WHERE w = 1 AND d = 1 AND c = 1",
	"SELECT next_o FROM district WHERE w = 1 AND d = 1 FOR UPDATE",
	"UPDATE district SET next_o = next_o + 1 WHERE w = 1 AND d = 1",
	"INSERT INTO orders (w, d, o, c, entered) VALUES (1, 1, 2, 1, ?)",
	"INSERT INTO new_order VALUES (1, 1, 2)",
	"SELECT price FROM item WHERE i IN (1, 2)",
	"SELECT quantity FROM stock WHERE (w, i) IN ((1, 1), (1, 2)) FOR UPDATE",
	"UPDATE stock SET quantity = quantity - 3 + CASE WHEN quantity < 13 THEN 91 ELSE 0 END, ordered = ordered + 1 WHERE w = 1 AND i IN (1, 2)",
	"INSERT INTO order_line (w, d, o, n, i, amount) VALUES (1, 1, 2, 1, 1, 15), (1, 1, 2, 2, 2, 22.5)",
}, {
	"UPDATE warehouse SET ytd = ytd + 12.25 WHERE w = 1",
	"UPDATE district SET ytd = ytd + 12.25 WHERE w = 1 AND d = 1",
	"SELECT c, balance FROM customer WHERE w = 1 AND d = 1 AND name = 'ABLE' ORDER BY c FOR UPDATE",
	"UPDATE customer SET balance = balance - 12.25, payments = payments + 1 WHERE w = 1 AND d = 1 AND c = 1",
	"INSERT INTO history VALUES (1, 1, 1, ?, 12.25, 'north    one')",
}, {
	"SELECT balance FROM customer WHERE w = 1 AND d = 1 AND c = 1",
	"SELECT o, carrier FROM orders WHERE w = 1 AND d = 1 AND c = 1 ORDER BY o DESC LIMIT 1",
	"SELECT i, amount, delivered FROM order_line WHERE w = 1 AND d = 1 AND o = 2",
}, {
	"SELECT o FROM new_order WHERE w = 1 AND d = 1 ORDER BY o LIMIT 1 FOR UPDATE",
	"DELETE FROM new_order WHERE w = 1 AND d = 1 AND o = 1",
	"UPDATE orders SET carrier = 4 WHERE w = 1 AND d = 1 AND o = 1",
	"UPDATE order_line SET delivered = ? WHERE w = 1 AND d = 1 AND o = 1",
	"UPDATE customer SET balance = balance + (SELECT SUM(amount) FROM order_line WHERE w = 1 AND d = 1 AND o = 1), deliveries = deliveries + 1 WHERE w = 1 AND d = 1 AND c = 1",
}, {
	"SELECT COUNT(DISTINCT i) FROM district JOIN order_line USING (w, d) JOIN stock USING (w, i) WHERE w = 1 AND d = 1 AND o >= next_o - 20 AND quantity < 50",
}}

func TestAllTransactionsOfTPCC(t *testing.T) {
	var ddl []string
	for _, table := range wholesale {
		ddl = append(ddl, "CREATE TABLE "+table.name+" ("+table.columns+")", "INSERT INTO "+table.name+" VALUES "+table.rows)
	}
	now := []any{time.Date(2026, 5, 6, 7, 8, 9, 654_321_000, time.UTC)}
	onEachServer(t, settings{}, ddl, func(t *testing.T, e *env) {
		state := func() (all [][]string) {
			for _, table := range wholesale {
				all = append(all, e.sortedRows(table.name))
			}
			return all
		}
		work := func() (xid string) {
			ctx, x := e.global()
			for _, statements := range wholesaleWork {
				tx, err := e.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				for _, statement := range statements {
					_, err := tx.Exec(statement, now[:strings.Count(statement, "?")]...)
					require.NoError(t, err, statement)
				}
				require.NoError(t, tx.Commit())
			}
			return x
		}
		before := state()
		e.tc.rollback(work())
		require.Equal(t, before, state())

		e.tc.commit(work())
		committed := state()
		for _, table := range slices.Backward(wholesale) {
			e.run("DELETE FROM " + table.name)
		}
		for _, table := range wholesale {
			e.run("INSERT INTO " + table.name + " VALUES " + table.rows)
		}
		for _, statement := range slices.Concat(wholesaleWork...) {
			e.run(strings.TrimSuffix(statement, " FOR UPDATE"), now[:strings.Count(statement, "?")]...)
		}
		require.Equal(t, state(), committed, "as with the bare driver")
	})
}
