package at_test

import (
	"context"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

// updateInOrder commits a branch that updates rows of stock one by one.
func (e *env) updateInOrder(ids ...int) rm.Branch {
	ctx, x := e.global()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(e.t, err)
	for _, id := range ids {
		_, err := tx.Exec(fmt.Sprint("UPDATE stock SET n = n + 1 WHERE id = ", id))
		require.NoError(e.t, err)
	}
	require.NoError(e.t, tx.Commit())
	return e.tc.branchesOf(x)[0]
}

// A rollback locks rows in the same order as phase one did. While it waits for its branch's last row, it already holds
// the first row.
func TestARollbackLocksRowsInTheOrderOfPhaseOne(t *testing.T) {
	parts := partsOnEach(settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		branch := e.updateInOrder(2, 1)
		writer, err := e.plain.Begin()
		require.NoError(t, err)
		defer writer.Rollback()
		_, err = writer.Exec("UPDATE stock SET n = 0 WHERE id = 1")
		require.NoError(t, err)
		done := make(chan error, 1)
		go func() {
			_, err := e.connector.Resource().Rollback(t.Context(), branch)
			done <- err
		}()
		require.Eventually(t, func() bool {
			return e.dump("SELECT id FROM stock WHERE id = 2 FOR UPDATE SKIP LOCKED") == ""
		}, patience, 5*time.Millisecond)
		require.NoError(t, writer.Rollback())
		require.NoError(t, <-done)
		require.Equal(t, before, e.dump(allStock))
	})
	delete(parts, "SQLite")
	testenv.Together(t, parts)
}

func TestRoundTripsOfPhaseTwo(t *testing.T) {
	var w wire
	check := func(d schema.Dialect, connector driver.Connector) {
		e := open(t, d, connector, connector, settings{}, stock)
		expect := func(trips int64, what string, phaseOne func() (xid string), phaseTwo func(xid string)) {
			var x string
			assert.Equal(t, trips, w.leastRoundTrips(trips, func() { x = phaseOne() }, func() { phaseTwo(x) }), "%v, %s", d, what)
		}
		oneRow := func() string { return e.updateInOrder(1).XID }
		expect(1, "commit", oneRow, e.tc.commit)
		expect(3, "rollback of one row", oneRow, e.tc.rollback)
		expect(3, "rollback of three rows", func() string { return e.updateInOrder(1, 2, 3).XID }, e.tc.rollback)

		e.run("CREATE TABLE sale (id INT PRIMARY KEY, note VARCHAR(20), total DECIMAL(9, 2), made TIMESTAMP NULL, weight FLOAT8)")
		e.run("INSERT INTO sale VALUES (1, '订单', 1.5, '2024-05-06 07:08:09', 0.1), (2, 'it''s', 2.5, '2024-05-06 07:08:09', 0.2)")
		const sales = "SELECT * FROM sale ORDER BY id"
		before := e.dump(sales)
		expect(3, "rollback of each kind of statement and value", func() string {
			require.Equal(t, before, e.dump(sales))
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			for _, statement := range []string{
				"UPDATE sale SET note = '', total = 0, made = NULL, weight = 0 WHERE id = 1", "DELETE FROM sale WHERE id = 2",
				"INSERT INTO sale (id) VALUES (3)", "UPDATE stock SET n = 0 WHERE id = 1",
			} {
				_, err := tx.Exec(statement)
				require.NoError(t, err)
			}
			require.NoError(t, tx.Commit())
			return x
		}, e.tc.rollback)
		require.Equal(t, before, e.dump(sales))
	}
	my, err := mysql.ParseDSN(testenv.MariaDB(t))
	require.NoError(t, err)
	my.DialFunc = w.dial
	connector, err := at.NewMySQL(my)
	require.NoError(t, err)
	check(schema.MySQL, connector)

	pg, err := pgx.ParseConfig(testenv.PostgreSQL(t))
	require.NoError(t, err)
	pg.DialFunc = w.dial
	noPing := stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false })
	check(schema.PostgreSQL, stdlib.GetConnector(*pg, noPing))
}

// If phase two looks for a missing undo record, it must not lock the gap into which phase one inserts other records.
func TestPhaseTwoLocksNoGaps(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		for id := range 2 { // the connection that opened the data source, and a new connection
			tx, err := e.connector.Resource().PhaseTwo().Begin()
			require.NoError(t, err)
			defer tx.Rollback()
			_, err = tx.Exec("DELETE FROM undo_log WHERE xid = 'missing' AND branch_id = 1")
			require.NoError(t, err)
			e.updateInOrder(id + 1)
		}
	})
}

// PostgreSQL must not keep a plan that it made for an empty undo_log, because the table may grow.
func TestPostgresKeepsNoPlanForUndoLog(t *testing.T) {
	e := openPostgres(t, settings{}, stock)
	pool := e.connector.Resource().PhaseTwo()
	pool.SetMaxOpenConns(1)
	e.run("VACUUM ANALYZE undo_log")
	for range 10 {
		e.tc.commit(e.updateInOrder(1).XID)
	}
	var custom, generic int
	require.NoError(t, pool.QueryRow("SELECT custom_plans, generic_plans FROM pg_prepared_statements "+
		"WHERE statement LIKE 'DELETE FROM %undo_log%'").Scan(&custom, &generic))
	require.Positive(t, custom)
	require.Zero(t, generic)
}

// Without an index, each statement of the rollback scans the table, so the rollback must use few statements.
func TestUndoingManyRowsWithoutAKeyTakesFewScans(t *testing.T) {
	ddl := []string{"CREATE TABLE events (n INT, note VARCHAR(20), price DECIMAL(6, 2), ratio FLOAT, seen TIMESTAMP NULL, day DATE)"}
	onEachDatabase(t, settings{}, ddl, func(t *testing.T, e *env) {
		var scans atomic.Int64
		count := func(query string) {
			if strings.Contains(query, "events") && strings.Contains(query, " WHERE ") {
				scans.Add(1)
			}
		}
		e = e.reopen(settings{asWritten: true, wrap: func(c driver.Connector) driver.Connector {
			return &faulty{Connector: c, preparing: count, executing: count}
		}})
		const rest = ", 1.5, 0.1, '2020-01-02 03:04:05', '2020-01-02')"
		e.run("INSERT INTO events VALUES (7, 'a'" + rest + ", (8, 'A'" + rest + ", (9, NULL" + rest)
		before := e.dump("SELECT * FROM events ORDER BY n")
		undo := func(statements, rows int) int64 {
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			for i := range statements {
				values := []string{"(0, 'a'" + rest}
				for j := range rows {
					values = append(values, fmt.Sprintf("(%d, 'a'%s", i*rows+j, rest))
				}
				_, err = tx.Exec("INSERT INTO events VALUES " + strings.Join(values, ", "))
				require.NoError(t, err)
			}
			require.NoError(t, tx.Commit())
			scans.Store(0)
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump("SELECT * FROM events ORDER BY n"))
			return scans.Load()
		}
		const slack = 8 // for checks of the schema
		few := undo(1, 200)
		assert.LessOrEqual(t, undo(1, 1500), few+slack)
		assert.LessOrEqual(t, undo(30, 5), few+slack)
	})
}
