package at_test

import (
	"context"
	"database/sql/driver"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// countedUser returns a connector for a new database user, and the counter of its round trips. The TCP handshake counts
// as a round trip.
func (e *env) countedUser(privileges string) (driver.Connector, *wire) {
	w := new(wire)
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		w.roundTrips.Add(1)
		return w.dial(ctx, network, address)
	}
	if e.dialect == schema.PostgreSQL {
		cfg, err := pgx.ParseConfig(e.dsn)
		require.NoError(e.t, err)
		cfg.DialFunc = dial
		cfg.Password = "secret"
		cfg.User = e.createUser("ALTER ROLE USER LOGIN PASSWORD 'secret'",
			"GRANT "+privileges+" ON ALL TABLES IN SCHEMA public TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
		return stdlib.GetConnector(*cfg), w
	}
	cfg := e.login(e.createUser("GRANT " + privileges + " ON * TO USER"))
	cfg.DialFunc = dial
	connector, err := at.NewMySQL(cfg)
	require.NoError(e.t, err)
	return connector, w
}

// The first transaction after Open connects, reads its table's schema, and prepares statements. Later transactions need
// no extra round trips for their schema checks, even if they are too infrequent to share checks.
func TestRoundTripsOfTheFirstTransaction(t *testing.T) {
	parts := partsOnEach(settings{asWritten: true}, []string{
		"CREATE TABLE goods (id INT PRIMARY KEY, code VARCHAR(20) UNIQUE, n INT)", "INSERT INTO goods VALUES (1, 'a', 0)",
		"CREATE TABLE orders (id INT PRIMARY KEY, goods INT, FOREIGN KEY (goods) REFERENCES goods (id))",
		"CREATE TABLE photos (id INT PRIMARY KEY, goods INT, FOREIGN KEY (goods) REFERENCES goods (id) ON DELETE CASCADE)",
		`CREATE TABLE reviews (id INT PRIMARY KEY, goods INT, orders INT,
			FOREIGN KEY (goods) REFERENCES goods (id) ON DELETE SET NULL, FOREIGN KEY (orders) REFERENCES orders (id) ON DELETE CASCADE)`,
	}, func(t *testing.T, e *env) {
		arg := map[schema.Dialect]string{schema.MySQL: "?", schema.PostgreSQL: "$1"}[e.dialect]
		serial := 0
		for _, privileges := range []string{"ALL", "SELECT, INSERT, UPDATE, DELETE"} {
			connector, w := e.countedUser(privileges)
			// The INSERT also reads the schema of its parent table.
			for statement, limit := range map[string]int64{"UPDATE goods SET n = " + arg + " WHERE id = 1": 16, "INSERT INTO orders VALUES (" + arg + ", 1)": 21} {
				var service *env
				transact := func() {
					ctx, x := service.global()
					defer service.tc.release(x)
					tx, err := service.db.BeginTx(ctx, nil)
					require.NoError(t, err)
					serial++
					_, err = tx.ExecContext(ctx, statement, serial)
					require.NoError(t, err)
					require.NoError(t, tx.Commit())
				}
				first := w.leastRoundTrips(limit, func() {
					if service != nil {
						require.NoError(t, service.db.Close())
					}
					e.run("DELETE FROM undo_log") // each coordinator hands out the same ids
					service = e.reopen(settings{asWritten: true, wrap: func(driver.Connector) driver.Connector { return connector }})
				}, transact)
				later := w.leastRoundTrips(2, func() {}, transact)
				t.Logf("%d round trips, then %d, for %s with %s", first, later, statement, privileges)
				require.LessOrEqual(t, first, limit)
				require.EqualValues(t, 2, later)
				require.NoError(t, service.db.Close())
			}
		}
	})
	delete(parts, "SQLite")
	testenv.Together(t, parts)
}
