package at_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var parcels = []string{
	"CREATE TABLE parcel (id INT PRIMARY KEY, weight INT, fee INT)",
	"CREATE TABLE label (id INT PRIMARY KEY, parcel INT, FOREIGN KEY (parcel) REFERENCES parcel (id) ON DELETE CASCADE)",
	"CREATE TABLE box (id INT PRIMARY KEY, weight INT, fee INT)",
	"CREATE TABLE rate (id INT PRIMARY KEY, fee INT)",
	"CREATE VIEW heavy AS SELECT * FROM parcel WHERE weight > 20",
}

func (e *env) resetParcels() {
	for _, statement := range []string{
		"DELETE FROM parcel", "DELETE FROM box", "DELETE FROM rate", "INSERT INTO rate VALUES (1, 7)",
		"INSERT INTO parcel VALUES (2, 10, 0), (5, 40, 0), (6, 50, 0)", "INSERT INTO label VALUES (5, 5)", "INSERT INTO box VALUES (5, 40, 0)",
	} {
		e.run(statement)
	}
}

func (e *env) allParcels() (all string) {
	for _, table := range []string{"parcel", "label", "box"} {
		all += table + "\n" + e.dump("SELECT * FROM "+table+" ORDER BY id")
	}
	return all
}

// readCommitted runs statements in one local transaction, and returns the count of the last.
func readCommitted(ctx context.Context, db *sql.DB, statements ...string) (affected int64, _ error) {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return 0, err
	}
	defer tx.Rollback()
	for _, statement := range statements {
		result, err := tx.Exec(statement)
		if err != nil {
			return 0, err
		}
		affected, _ = result.RowsAffected()
		if strings.HasSuffix(statement, "RETURNING id") { // MySQL's driver does not count returned rows.
			affected = 0
		}
	}
	return affected, tx.Commit()
}

// besideCommit runs statements, of which the last has to wait for another session. That session runs blocking before the
// statements, and late during the wait. It then commits.
func (e *env) besideCommit(ctx context.Context, db *sql.DB, blocking string, late []string, statements ...string) (affected int64, err error) {
	other, err := e.plain.BeginTx(e.t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	require.NoError(e.t, err)
	defer other.Rollback()
	_, err = other.Exec(blocking)
	require.NoError(e.t, err)
	done := make(chan error, 1)
	go func() {
		var err error
		affected, err = readCommitted(ctx, db, statements...)
		done <- err
	}()
	require.Eventually(e.t, func() bool {
		n, err := testenv.LockWaits(e.t.Context(), e.plain)
		return err == nil && n > 0 || len(done) > 0
	}, patience, 2*time.Millisecond)
	for _, statement := range late {
		_, err = other.Exec(statement)
		require.NoError(e.t, err)
	}
	require.NoError(e.t, other.Commit())
	err = <-done
	return affected, err
}

// While a statement waits for a row, another session commits more rows that match it. An ordinary transaction may or may
// not change those rows. AT must give one of these two results, and a rollback must keep the other session's work.
func TestAnotherSessionsCommitFailsNoStatement(t *testing.T) {
	const inRange = "weight > 20 AND weight < 60"
	blocking := "UPDATE parcel SET fee = 100 WHERE id = 5"
	late := []string{"INSERT INTO parcel VALUES (1, 30, 0)", "INSERT INTO label VALUES (1, 1)", "UPDATE parcel SET weight = 25 WHERE id = 2"}
	cases := []everyday{
		{text: "UPDATE parcel SET fee = fee + 1 WHERE " + inRange},
		{text: "UPDATE parcel p SET fee = fee + 1 WHERE p.id <> 2"},
		{text: "UPDATE parcel SET fee = fee + 1 WHERE id IN (1, 5)"},
		{text: "UPDATE heavy SET fee = fee + 1"},
		{text: "DELETE FROM parcel WHERE " + inRange},
		{text: "DELETE FROM heavy"},
		{text: "DELETE FROM parcel WHERE " + inRange + " RETURNING id", on: "MariaDB PostgreSQL"},
		{text: "UPDATE parcel SET fee = parcel.fee + rate.fee FROM rate WHERE rate.id = 1 AND " + inRange, on: "PostgreSQL"},
		{text: "DELETE FROM parcel USING rate WHERE rate.id = 1 AND " + inRange, on: "PostgreSQL"},
		{text: "WITH p AS (UPDATE parcel SET fee = fee + 1 WHERE " + inRange + " RETURNING id) DELETE FROM box WHERE id IN (SELECT id FROM p)", on: "PostgreSQL"},
		{text: "UPDATE parcel JOIN rate ON rate.id = 1 SET parcel.fee = parcel.fee + rate.fee WHERE " + inRange, on: "MySQL MariaDB"},
		{text: "INSERT INTO box SELECT id + 10, weight, fee FROM parcel WHERE " + inRange, on: "MariaDB"},
		{text: "INSERT INTO box SELECT * FROM parcel p WHERE " + inRange + " ON DUPLICATE KEY UPDATE box.fee = p.fee + 1", on: "MariaDB"},
		{text: "INSERT IGNORE INTO box SELECT * FROM parcel WHERE " + inRange, on: "MariaDB"},
	}
	parts := partsOnEach(settings{}, parcels, func(t *testing.T, e *env) {
		server := e.server()
		outcome := func(affected int64, err error) string {
			require.NoError(t, err)
			return fmt.Sprintln(affected) + e.allParcels()
		}
		for _, c := range cases {
			if !c.isFor(server) {
				continue
			}
			e.resetParcels()
			withoutLateRows := outcome(e.beforeLateRows(blocking, late, c.text))
			e.resetParcels()
			_, err := readCommitted(t.Context(), e.plain, append([]string{blocking}, late...)...)
			require.NoError(t, err)
			othersWork := e.allParcels()
			withLateRows := outcome(readCommitted(t.Context(), e.plain, c.text))

			for _, statements := range [][]string{{c.text}, {"INSERT INTO rate VALUES (2, 0)", c.text}} {
				e.resetParcels()
				ctx, x := e.global()
				affected, err := e.besideCommit(ctx, e.db, blocking, late, statements...)
				if assert.NoError(t, err, "%q", statements) {
					assert.Contains(t, []string{withoutLateRows, withLateRows}, outcome(affected, nil), "%q", statements)
				}
				e.tc.rollback(x)
				require.Equal(t, othersWork, e.allParcels(), "%q", statements)
			}
		}
	})
	delete(parts, "SQLite") // It has one writer at a time.
	testenv.Together(t, parts)
}

// beforeLateRows runs a statement in an ordinary transaction between blocking and late.
func (e *env) beforeLateRows(blocking string, late []string, statement string) (int64, error) {
	e.run(blocking)
	affected, err := readCommitted(e.t.Context(), e.plain, statement)
	for _, statement := range late {
		e.run(statement)
	}
	return affected, err
}

// These statements have no savepoint from which they could run again.
func TestPostgresLateRowsWithoutASavepoint(t *testing.T) {
	e := onPostgres(t, settings{}, parcels...)
	var manyMisses []string
	for id := range 40 {
		manyMisses = append(manyMisses, fmt.Sprintf("INSERT INTO rate VALUES (%d, 0) ON CONFLICT (id) DO UPDATE SET fee = 1", id+2))
	}
	for _, c := range []struct{ statement, blocking, late, want string }{
		{"UPDATE box SET fee = fee + 1 WHERE id = 5", "DELETE FROM box", "INSERT INTO box VALUES (5, 1, 8)", "5|1|9\n"},
		{"UPDATE box SET fee = fee + 1 WHERE id IN (4, 5)", "UPDATE box SET fee = 3", "INSERT INTO box VALUES (4, 1, 8)", "4|1|9\n5|40|4\n"},
		{"INSERT INTO box VALUES (4, 0, 0), (7, 0, 0) ON CONFLICT (id) DO UPDATE SET fee = box.fee + 1", "INSERT INTO box VALUES (4, 1, 8)", "SELECT", "4|1|9\n5|40|0\n7|0|0\n"},
		{"UPDATE box SET fee = box.fee + 1 FROM rate WHERE rate.id = 1", "UPDATE box SET fee = 3", "INSERT INTO box VALUES (4, 1, 8)", "4|1|8\n5|40|4\n"},
	} {
		e.resetParcels()
		e.run(c.blocking + "; " + c.late)
		othersWork := e.allParcels()

		e.resetParcels()
		ctx, x := e.global()
		_, err := e.besideCommit(ctx, e.db, c.blocking, []string{c.late}, append(manyMisses, c.statement)...)
		if assert.NoError(t, err, c.statement) {
			assert.Equal(t, c.want, e.dump("SELECT * FROM box ORDER BY id"), c.statement)
		}
		e.tc.rollback(x)
		require.Equal(t, othersWork, e.allParcels(), c.statement)
	}
}

// Running a statement again does not help if another row arrives before each run.
func TestARangeThatKeepsGrowing(t *testing.T) {
	onMySQL(t, settings{wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} }}, parcels, func(t *testing.T, e *env) {
		f := e.inner.(*faulty)
		for statement, rows := range map[string]int{
			"UPDATE parcel SET fee = fee + 1 WHERE weight > 20":                         400,
			"DELETE FROM parcel WHERE weight > 20":                                      3,
			"UPDATE parcel JOIN rate SET parcel.fee = rate.fee WHERE weight > 20":       1001,
			"INSERT INTO box SELECT id + 10, weight, fee FROM parcel WHERE weight > 20": 3,
		} {
			e.resetParcels()
			e.run("DELETE FROM parcel")
			e.run("INSERT INTO parcel VALUES " + numbers(rows, "(N, 30, 0)"))
			next := 5000
			f.executing = func(query string) {
				if verb, _, _ := strings.Cut(statement, " "); strings.HasPrefix(query, verb) && !strings.Contains(query, "undo_log") {
					next++
					e.run("INSERT INTO parcel VALUES (?, 30, 0)", next)
				}
			}
			ctx, x := e.global()
			affected, err := readCommitted(ctx, e.db, "SELECT 1", statement)
			f.executing = nil
			assert.NoError(t, err, statement)
			assert.GreaterOrEqual(t, int(affected), rows, statement)
			e.tc.rollback(x)
			require.Equal(t, fmt.Sprintf("%d|0\n", rows+next-5000), e.dump("SELECT COUNT(*), SUM(fee) FROM parcel"), statement)
			require.Equal(t, "5|40|0\n", e.dump("SELECT * FROM box"), statement)
		}
	})
}

// The query of an upsert finds more rows than AT saw when it ran that query beforehand.
func TestASelectedUpsertThatFindsMoreRows(t *testing.T) {
	const statement = "INSERT INTO box SELECT * FROM parcel WHERE id < 6 ON DUPLICATE KEY UPDATE fee = VALUES(fee)"
	onMySQL(t, settings{wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} }}, parcels, func(t *testing.T, e *env) {
		e.resetParcels()
		e.inner.(*faulty).executing = func(query string) {
			if query == statement && e.dump("SELECT id FROM parcel WHERE id = 1") == "" {
				e.run("INSERT INTO parcel VALUES (1, 30, 0)")
			}
		}
		ctx, x := e.global()
		_, err := readCommitted(ctx, e.db, "SELECT 1", statement)
		require.NoError(t, err)
		assert.Equal(t, "1\n2\n5\n", e.dump("SELECT id FROM box ORDER BY id"))
		e.tc.rollback(x)
		assert.Equal(t, "5|40|0\n", e.dump("SELECT * FROM box"))
	})
}

// The INSERT reads the current rows, so AT's own run of its query must not read the transaction's snapshot.
func TestAnInsertedUnionSeesLaterCommits(t *testing.T) {
	onMySQL(t, settings{}, parcels, func(t *testing.T, e *env) {
		e.resetParcels()
		ctx, x := e.global()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer tx.Rollback()
		require.NoError(t, tx.QueryRow("SELECT COUNT(*) FROM rate").Scan(new(int))) // starts the snapshot
		e.run("INSERT INTO parcel VALUES (1, 30, 0)")
		_, err = tx.Exec("INSERT INTO box SELECT id + 10, 0, 0 FROM parcel UNION SELECT id + 20, 0, 0 FROM parcel ORDER BY 1")
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		assert.Equal(t, "9\n", e.dump("SELECT COUNT(*) FROM box"))
		e.tc.rollback(x)
		assert.Equal(t, "5|40|0\n", e.dump("SELECT * FROM box"))
	})
}

// Other sessions keep changing a table, so that nearly every run of a statement meets one of their commits.
func TestStatementsBesideSteadyWriters(t *testing.T) {
	parts := partsOnEach(settings{}, parcels, func(t *testing.T, e *env) {
		e.resetParcels()
		// Each writer holds the row for a moment, so another one is always waiting for it.
		theirs := "UPDATE box SET weight = weight + 1 WHERE id = 5 AND pg_sleep(0.002) IS NOT NULL; SELECT pg_sleep(0.002)"
		mine := "WITH b AS (UPDATE box SET fee = fee + 1 WHERE id = 5 RETURNING id) SELECT * FROM b"
		count := "SELECT SUM(fee) FROM box"
		want := "10\n"
		if e.dialect == schema.MySQL {
			e.run("CREATE TABLE event (id INT AUTO_INCREMENT PRIMARY KEY, fee INT)")
			theirs = "INSERT INTO event (fee) VALUES (0)"
			mine = "INSERT INTO event (fee) SELECT 1 + SLEEP(0.003) FROM parcel"
			count, want = "SELECT SUM(fee) FROM event", "30\n"
		}
		running, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop()
		for range 4 {
			writers.Go(func() {
				for running.Err() == nil {
					_, err := e.plain.Exec(theirs)
					assert.NoError(t, err)
				}
			})
		}
		ctx, _ := e.global()
		for range 10 {
			_, err := readCommitted(ctx, e.db, mine)
			require.NoError(t, err)
		}
		assert.Equal(t, want, e.dump(count))
	})
	delete(parts, "SQLite")
	delete(parts, "MariaDB") // It returns the generated keys.
	testenv.Together(t, parts)
}
