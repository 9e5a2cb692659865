package at_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// This test counts AT's round trips on PostgreSQL. BEGIN and the query for the before image are sent with the
// statement, and COMMIT is sent with the undo record.
func TestRoundTripsToPostgres(t *testing.T) {
	connector, w := countedPostgres(t)
	e := open(t, schema.PostgreSQL, connector, connector, settings{asWritten: true}, []string{
		"CREATE TABLE cost (id BIGSERIAL PRIMARY KEY, name VARCHAR(20) NOT NULL, n INT NOT NULL)",
		"INSERT INTO cost (name, n) VALUES ('one', 0), ('two', 0), ('three', 0)",
		"CREATE SEQUENCE numbers", "CREATE FUNCTION new_id() RETURNS BIGINT LANGUAGE SQL AS 'SELECT nextval(''numbers'')'",
		"CREATE TABLE visits (id BIGINT DEFAULT new_id() PRIMARY KEY, page TEXT UNIQUE, n INT)",
	})
	update := func(ctx context.Context, db interface {
		ExecContext(context.Context, string, ...any) (sql.Result, error)
	}, id int) error {
		_, err := db.ExecContext(ctx, "UPDATE cost SET n = n + $1 WHERE id = $2", 1, id)
		return err
	}
	for _, work := range []work{
		{name: "update", bare: 1, protected: 2, do: func(ctx context.Context, db *sql.DB) error { return update(ctx, db, 1) }},
		{name: "insert", bare: 1, protected: 2, do: func(ctx context.Context, db *sql.DB) error {
			_, err := db.ExecContext(ctx, "INSERT INTO cost (name, n) VALUES ($1, $2)", "new", 1)
			return err
		}},
		// AT finds and locks the row first. Otherwise the statement would have to run again whenever another
		// transaction has just incremented the row.
		{name: "upsert", bare: 1, protected: 3, do: func(ctx context.Context, db *sql.DB) error {
			_, err := db.ExecContext(ctx, "INSERT INTO visits (page, n) VALUES ('home', 1) ON CONFLICT (page) DO UPDATE SET n = visits.n + 1")
			return err
		}},
		{name: "transaction of 3 updates", bare: 5, protected: 4, do: func(ctx context.Context, db *sql.DB) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			defer tx.Rollback()
			for id := range 3 {
				if err := update(ctx, tx, id+1); err != nil {
					return err
				}
			}
			return tx.Commit()
		}},
	} {
		require.NoError(t, work.do(t.Context(), e.plain))
		require.NoError(t, e.protected(work)) // reads the schema
		require.NoError(t, e.protected(work)) // prepares the remaining statements
		trips := w.leastRoundTrips(work.bare, func() {}, func() { require.NoError(t, work.do(t.Context(), e.plain)) })
		require.Equal(t, work.bare, trips, "%s on the driver", work.name)
		trips = w.leastRoundTrips(work.protected, func() {}, func() { require.NoError(t, e.protected(work)) })
		require.Equal(t, work.protected, trips, "%s under AT", work.name)
	}
}

func countedPostgres(t *testing.T) (driver.Connector, *wire) {
	cfg, err := pgx.ParseConfig(testenv.PostgreSQL(t))
	require.NoError(t, err)
	var w wire
	cfg.DialFunc = w.dial
	// pgx would ping a connection that has not been used for a second.
	connector := stdlib.GetConnector(*cfg, stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false }))
	return connector, &w
}

type queryTracer struct{ updates atomic.Int32 }

func (*queryTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (q *queryTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if strings.HasPrefix(data.SQL, "UPDATE stock") {
		q.updates.Add(1)
	}
	return ctx
}

func TestAQueryTracerSeesTheApplicationsStatement(t *testing.T) {
	cfg, err := pgx.ParseConfig(testenv.PostgreSQL(t))
	require.NoError(t, err)
	var tracer queryTracer
	cfg.Tracer = &tracer
	connector := stdlib.GetConnector(*cfg)
	e := open(t, schema.PostgreSQL, connector, connector, settings{}, stock)
	ctx, _ := e.global()
	e.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
	require.EqualValues(t, 1, tracer.updates.Load())
}
