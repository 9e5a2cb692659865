package at_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestRoundTripsWithEachKindOfArgument(t *testing.T) {
	ddl := func(serial, bytes, moment string) []string {
		return []string{
			"CREATE TABLE buyer (id INT PRIMARY KEY, email VARCHAR(50) UNIQUE, balance DECIMAL(12, 2), seen " + moment + ")",
			"CREATE TABLE sale (id " + serial + " PRIMARY KEY, buyer INT, note TEXT, total DECIMAL(12, 2), paid BOOLEAN, token " + bytes +
				", made " + moment + ", FOREIGN KEY (buyer) REFERENCES buyer (id) ON DELETE CASCADE)",
			"INSERT INTO buyer VALUES (1, 'o''neil@example.com', 1000000, NULL)",
		}
	}
	check := func(t *testing.T, e *env, w *wire) {
		note := "it's \"?\"; 订单\\😀"
		token := []byte("\xff\\\x00'")
		now := time.Now()
		for statement, args := range map[string][]any{
			"UPDATE buyer SET balance = balance - ?, seen = ? WHERE id = ? AND balance >= ?": {"0.10", now, 1, 0.1},
			"UPDATE sale SET note = ?, paid = ?, token = ? WHERE id IN (?, ?);":              {note, true, token, -1, -2},
			"INSERT INTO sale (buyer, note, total, paid, token, made) VALUES (?, ?, ?, ?, ?, ?), (1, '?', 0, NULL, NULL, NULL)": {
				1, note, sql.NullString{String: "19.99", Valid: true}, false, token, now,
			},
			"INSERT INTO sale (id, note) VALUES (?, ?)":   {-3, note},
			"DELETE FROM sale WHERE id = ? AND note <> ?": {-1, note},
			"UPDATE buyer SET seen = ? WHERE email = ?":   {now, "o'neil@example.com"},
		} {
			expected := int64(2)
			if e.dialect == schema.PostgreSQL {
				for i := range args {
					statement = strings.Replace(statement, "?", fmt.Sprint("$", i+1), 1)
				}
				if strings.Contains(statement, "email") { // Only a primary key saves the round trip for the before image.
					expected++
				}
			}
			trips := w.leastRoundTrips(expected, func() {
				e.run("DELETE FROM sale")
				e.run("INSERT INTO sale (id, note) VALUES (-1, ''), (-2, '')")
			}, func() {
				ctx, x := e.global()
				defer e.tc.release(x)
				tx, err := e.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				_, err = tx.ExecContext(ctx, statement, args...)
				require.NoError(t, err, statement)
				require.NoError(t, tx.Commit())
			})
			assert.Equal(t, expected, trips, statement)
		}
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		connector, w := countedPostgres(t)
		check(t, open(t, schema.PostgreSQL, connector, connector, settings{asWritten: true}, ddl("SERIAL", "BYTEA", "TIMESTAMPTZ")), w)
	})
	for _, interpolate := range []bool{false, true} {
		t.Run(fmt.Sprint("interpolateParams=", interpolate), func(t *testing.T) {
			var wires sync.Map // by database
			onMySQL(t, settings{dsn: func(c *mysql.Config) {
				w := new(wire)
				c.InterpolateParams = interpolate
				c.ParseTime = interpolate
				c.DialFunc = w.dial
				wires.Store(c.DBName, w)
			}}, ddl("INT AUTO_INCREMENT", "BLOB", "DATETIME(6)"), func(t *testing.T, e *env) {
				w, _ := wires.Load(strings.TrimSpace(e.dump("SELECT DATABASE()")))
				check(t, e, w.(*wire))
			})
		})
	}
}

func TestResultsOfStatementsThatTravelWithTheirImages(t *testing.T) {
	onMySQL(t, settings{}, nil, func(t *testing.T, e *env) {
		e.db.SetMaxOpenConns(1)
		e.plain.SetMaxOpenConns(1)
		for _, prefix := range []string{"bare_", "at_"} {
			e.run("CREATE TABLE " + prefix + "a (id BIGINT AUTO_INCREMENT PRIMARY KEY, n INT)")
			e.run("CREATE TABLE " + prefix + "b (id INT PRIMARY KEY, n BIGINT UNSIGNED AUTO_INCREMENT UNIQUE) AUTO_INCREMENT = 9223372036854775900")
			e.run("CREATE TABLE " + prefix + "c (id INT PRIMARY KEY, n INT)")
		}
		ctx, x := e.global()
		for _, statement := range []string{
			"INSERT INTO %a (n) VALUES (1)", "INSERT INTO %a VALUES (NULL, 2), (0, 3), (DEFAULT, 4)", "INSERT INTO %a VALUES (20, 5), (10, 6)",
			"INSERT INTO %a VALUES (-5, 7)", "INSERT INTO %a VALUES ()", "INSERT INTO %a SET id = '30'", "INSERT INTO %c VALUES (1, 1)",
			"INSERT INTO %b (id) VALUES (1), (2)", "INSERT INTO %b VALUES (3, 7)",
			"UPDATE %a SET n = 2 WHERE id IN (1, 2, 99)", "UPDATE %a SET id = 1, n = 8 WHERE id = 1", "UPDATE %a SET n = 0 WHERE id = 1 AND n < 0",
			"UPDATE %a SET n = LAST_INSERT_ID(n + 1) WHERE id = 1", "DELETE FROM %a WHERE id IN (2, 99)",
			"SET auto_increment_increment = 5", "INSERT INTO %a (n) VALUES (1), (2), (3)",
			// After this INSERT, the session's last generated key belongs to a different row than the new row.
			"SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'", "INSERT INTO %a VALUES (0, 9)",
		} {
			bare, err := e.plain.Exec(strings.Replace(statement, "%", "bare_", 1))
			require.NoError(t, err, statement)
			result, err := e.db.ExecContext(ctx, strings.Replace(statement, "%", "at_", 1))
			require.NoError(t, err, statement)
			assert.Equal(t, summary(t, bare), summary(t, result), statement)
		}
		require.Equal(t, e.dump("SELECT * FROM bare_a"), e.dump("SELECT * FROM at_a"))
		e.tc.rollback(x)
		require.Empty(t, e.dump("SELECT id FROM at_a UNION SELECT id FROM at_b UNION SELECT id FROM at_c"))
	})
}

// The schema check is sent together with the statement, so the statement has already run when AT learns of a migration.
func TestAStatementThatRanBeforeItsSchemaCheck(t *testing.T) {
	onMySQL(t, settings{}, []string{"CREATE TABLE other (id INT PRIMARY KEY)"}, func(t *testing.T, e *env) {
		tables := 0
		for _, first := range []bool{true, false} {
			// after applies a migration, and then runs an UPDATE in a transaction that also inserts into the table
			// "other".
			after := func(migration string) (x, table string, err, commitErr error) {
				tables++
				table = fmt.Sprint("t", tables)
				e.run("DELETE FROM other")
				e.run("CREATE TABLE " + table + " (id INT PRIMARY KEY, n INT, spare INT)")
				e.run("INSERT INTO " + table + " VALUES (1, 0, 0)")
				ctx, x := e.global()
				e.exec(ctx, "UPDATE "+table+" SET n = 1 WHERE id = 0")
				e.run(fmt.Sprintf(migration, table))
				tx, err := e.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				if !first {
					_, err = tx.ExecContext(ctx, "INSERT INTO other VALUES (?)", tables)
					require.NoError(t, err)
				}
				_, err = tx.ExecContext(ctx, "UPDATE "+table+" SET n = n + ? WHERE id = 1", "1")
				if first {
					_, commitErr = tx.ExecContext(ctx, "INSERT INTO other VALUES (?)", tables)
				}
				return x, table, err, errors.Join(commitErr, tx.Commit())
			}
			state := func(table string) string { return e.dump("SELECT n, (SELECT COUNT(*) FROM other) FROM " + table) }
			for migration, want := range map[string]struct {
				err   error
				state string
			}{
				"ALTER TABLE %s ADD more INT":                         {nil, "1|1\n"},
				"ALTER TABLE %s DROP spare":                           {nil, "1|1\n"},
				"ALTER TABLE %s ADD big TINYINT AS (n * 1000) STORED": {&mysql.MySQLError{Number: 1264}, "0|1\n"},
				"CREATE TRIGGER late_%[1]s AFTER UPDATE ON %[1]s FOR EACH ROW INSERT INTO other VALUES (0)": {sqlparse.ErrUnsupported, "0|1\n"},
			} {
				x, table, err, commitErr := after(migration)
				require.ErrorIs(t, err, want.err, migration)
				require.NoError(t, commitErr, migration)
				require.Equal(t, want.state, state(table), migration)
				e.tc.rollback(x)
				require.Equal(t, "0|0\n", state(table), migration)
			}
			_, _, err, commitErr := after("ALTER TABLE %s ENGINE = MyISAM")
			require.ErrorContains(t, err, "its changes may remain")
			require.NotErrorIs(t, err, sqlparse.ErrUnsupported, "a refusal promises that nothing has changed")
			require.Error(t, commitErr)
		}
	})
}

// The query for the before image finds no row 1, and waits for row 2. In the meantime row 1 is inserted, or the query
// is killed.
func TestWhatHappensWhileAStatementTravels(t *testing.T) {
	ddl := []string{"CREATE TABLE t (id INT PRIMARY KEY, n INT)", "CREATE TABLE other (id INT PRIMARY KEY)"}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		e.db.SetMaxOpenConns(1)
		e.exec(t.Context(), "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
		var session string
		require.NoError(t, e.db.QueryRow("SELECT CONNECTION_ID()").Scan(&session))
		const update, insert = "UPDATE t SET n = n + 1 WHERE id IN (1, 2)", "INSERT INTO t VALUES (1, 0)"
		for _, c := range []struct{ earlier, statement, meanwhile, want string }{
			{"", update, insert, "1|1\n2|1\n"},
			{"INSERT INTO other VALUES (1)", "DELETE FROM t WHERE id IN (1, 2)", insert, "1|other\n"},
			{"INSERT INTO other VALUES (1)", update, "KILL QUERY " + session, "2|0\n1|other\n"},
		} {
			e.run("DELETE FROM t")
			e.run("INSERT INTO t VALUES (2, 0)")
			holder, err := e.plain.Begin()
			require.NoError(t, err)
			defer holder.Rollback()
			_, err = holder.Exec("UPDATE t SET n = 0 WHERE id = 2")
			require.NoError(t, err)

			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			if c.earlier != "" {
				_, err = tx.ExecContext(ctx, c.earlier)
				require.NoError(t, err)
			}
			done := make(chan error, 1)
			go func() {
				_, err := tx.ExecContext(ctx, c.statement)
				done <- err
			}()
			waiting := regexp.MustCompile(`\nLOCK WAIT .*\n\w+ thread id ` + session + ",")
			require.Eventually(t, func() bool { return waiting.MatchString(e.dump("SHOW ENGINE INNODB STATUS")) }, patience, 10*time.Millisecond)
			e.run(c.meanwhile)
			require.NoError(t, holder.Commit())
			restored := "1|0\n2|0\n"
			if c.meanwhile == insert {
				require.NoError(t, <-done)
			} else {
				require.ErrorIs(t, <-done, &mysql.MySQLError{Number: 1317})
				restored = "2|0\n"
			}
			require.NoError(t, tx.Commit())
			const state = "SELECT * FROM t UNION ALL SELECT id, 'other' FROM other"
			require.Equal(t, c.want, e.dump(state))
			e.tc.rollback(x)
			require.Equal(t, restored, e.dump(state))
		}
	})
}

// rewritingConn is a network connection that replaces from with to in the data that it sends. Both must have the same
// length.
type rewritingConn struct {
	*net.TCPConn
	from, to string
}

func (c rewritingConn) Write(p []byte) (int, error) {
	return c.TCPConn.Write(bytes.Replace(p, []byte(c.from), []byte(c.to), 1))
}

func TestAFailureBehindTheStatementLeavesNoChangeWithoutAnImage(t *testing.T) {
	for name, c := range map[string]struct{ from, to string }{
		"count":       {"SELECT ROW_COUNT()", "SELECT ROW_COUNT(("},
		"after image": {"= LAST_INSERT_ID()", "= LAST_INSERT_ID(("},
	} {
		t.Run(name, func(t *testing.T) {
			onMySQL(t, settings{dsn: func(cfg *mysql.Config) {
				cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
					conn, err := new(net.Dialer).DialContext(ctx, network, address)
					if err != nil {
						return nil, err
					}
					return rewritingConn{conn.(*net.TCPConn), c.from, c.to}, nil
				}
			}}, []string{"CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT)"}, func(t *testing.T, e *env) {
				ctx, x := e.global()
				tx, err := e.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				for n := 1; n <= 2; n++ {
					_, err = tx.ExecContext(ctx, "INSERT INTO t (n) VALUES (?)", n)
					require.NoError(t, err)
				}
				require.NoError(t, tx.Commit())
				require.Equal(t, "1\n2\n", e.dump("SELECT n FROM t"))
				deleting, y := e.global() // A DELETE uses a separate query for its row count.
				e.run("INSERT INTO t VALUES (9, 9)")
				_, err = e.db.ExecContext(deleting, "DELETE FROM t WHERE id = 9")
				require.Equal(t, name == "count", err != nil, "%v", err)
				e.tc.rollback(y)
				e.tc.rollback(x)
				require.Equal(t, "9\n", e.dump("SELECT n FROM t"))
			})
		})
	}
}

// If a hidden trigger assigns the key, the session's last generated key belongs to an older row. A rollback must not
// delete that row.
func TestAHiddenTriggerThatAssignsTheGeneratedKey(t *testing.T) {
	e := withHiddenTriggers(t, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
		"CREATE TRIGGER numbers BEFORE INSERT ON t FOR EACH ROW SET NEW.id = NEW.n")
	e.db.SetMaxOpenConns(1)
	e.exec(t.Context(), "INSERT INTO t (n) VALUES (0)")
	ctx, x := e.global()
	e.exec(ctx, "INSERT INTO t (n) VALUES (7)")
	e.tc.rollback(x)
	require.Equal(t, "1\n", e.dump("SELECT id FROM t"))
}

// The statement is sent together with its schema check, so it has already fired the new trigger when AT learns of it.
func TestANewTriggerThatWritesToMyISAMIsReported(t *testing.T) {
	onMySQL(t, settings{}, append(stock, "CREATE TABLE trail (n INT) ENGINE = MyISAM"), func(t *testing.T, e *env) {
		const update = "UPDATE stock SET n = n + 1 WHERE id = 1"
		ctx, _ := e.global()
		e.exec(ctx, update)
		e.run("CREATE TRIGGER noted AFTER UPDATE ON stock FOR EACH ROW INSERT INTO trail VALUES (1)")
		_, err := e.db.ExecContext(ctx, update)
		require.ErrorContains(t, err, "its changes may remain")
		_, err = e.db.ExecContext(ctx, update)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		assert.Equal(t, "11|1\n", e.dump("SELECT n, (SELECT COUNT(*) FROM trail) FROM stock WHERE id = 1"))
	})
}
