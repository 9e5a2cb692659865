package at_test

import (
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// awaitLockWaits returns when n statements of the test's database wait for rows.
func (e *env) awaitLockWaits(n int) {
	const waits = `SELECT COUNT(*) FROM information_schema.innodb_trx JOIN information_schema.processlist ON id = trx_mysql_thread_id
		WHERE trx_state = 'LOCK WAIT' AND db = DATABASE()`
	require.Eventually(e.t, func() bool {
		time.Sleep(110 * time.Millisecond) // the server refreshes that table only after 100 ms without a reader
		return e.dump(waits) == strconv.Itoa(n)+"\n"
	}, patience, time.Millisecond)
}

// An INSERT that has conflicted in a unique index keeps MySQL's lock on the end of the primary key. If AT repeated two
// of these INSERTs unchanged, they would deadlock there.
func TestUpsertsOfDifferentKeysThatMeetUnforeseenRows(t *testing.T) {
	ddl := []string{"CREATE TABLE tag (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(9) UNIQUE, n INT)"}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		const adds = " ON DUPLICATE KEY UPDATE n = n + VALUES(n)"
		for statement, args := range map[string][]any{
			"INSERT INTO tag (name, n) VALUES ('%s', ?)" + adds:                                   {1},
			"INSERT INTO tag VALUES (?, '%s', ?)" + adds + ", id = LAST_INSERT_ID(id)":            {nil, 1},
			"INSERT INTO tag SET id = DEFAULT, name = '%s', n = 1" + adds:                         nil,
			"INSERT INTO tag (name, n) VALUES ('%[1]s', 1), ('%[1]s%[1]s', 1)" + adds + " -- end": nil,
		} {
			for range 3 {
				e.run("DELETE FROM tag")
				third, err := e.plain.Begin()
				require.NoError(t, err)
				_, err = third.Exec("INSERT INTO tag (name, n) VALUES ('a', 10), ('aa', 10), ('m', 10), ('z', 10), ('zz', 10)")
				require.NoError(t, err)
				ended := make(chan error, 2)
				var xids []string
				for _, name := range []string{"a", "z"} {
					ctx, x := e.global()
					xids = append(xids, x)
					tx, err := e.db.BeginTx(ctx, nil)
					require.NoError(t, err)
					defer tx.Rollback()
					_, err = tx.Exec("SELECT 1") // so that it cannot restart
					require.NoError(t, err)
					go func() {
						result, err := tx.Exec(fmt.Sprintf(statement, name), args...)
						if err != nil {
							ended <- err
							return
						}
						id, _ := result.LastInsertId()
						var n int
						assert.NoError(t, tx.QueryRow("SELECT n FROM tag WHERE id = ?", id).Scan(&n))
						assert.Equal(t, 11, n)
						ended <- tx.Commit()
					}()
				}
				defer third.Rollback() // This must run first, because the other transactions cannot end while they wait for third.
				e.awaitLockWaits(2)
				require.NoError(t, third.Commit())
				first, second := <-ended, <-ended
				require.NoError(t, first, statement)
				require.NoError(t, second, statement)
				require.Equal(t, "11\n11\n", e.dump("SELECT n FROM tag WHERE name IN ('a', 'z')"))
				for _, x := range xids {
					e.tc.rollback(x)
				}
				require.Equal(t, "5|50\n", e.dump("SELECT COUNT(*), SUM(n) FROM tag"))
			}
		}
	})
}

// Rolling an INSERT IGNORE back to a savepoint leaves gap locks where its new rows were. If AT repeated two of these
// INSERTs, they would deadlock there.
func TestSkippingInsertsOfDifferentKeysThatMeetUnforeseenRows(t *testing.T) {
	ddl := []string{
		"CREATE TABLE tag (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(9) UNIQUE)", "CREATE TABLE word (name VARCHAR(9) PRIMARY KEY)",
	}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		// An open snapshot keeps the deleted index entries of earlier rounds, as a busy server does.
		snapshot, err := e.plain.Begin()
		require.NoError(t, err)
		defer snapshot.Rollback()
		_, err = snapshot.Exec("SELECT COUNT(*) FROM tag")
		require.NoError(t, err)
		for _, table := range []string{"tag", "word"} {
			for range 6 {
				e.run("DELETE FROM " + table)
				third, err := e.plain.Begin()
				require.NoError(t, err)
				_, err = third.Exec("INSERT INTO " + table + " (name) VALUES ('a'), ('b'), ('y'), ('z')")
				require.NoError(t, err)
				ended := make(chan error, 2)
				var xids []string
				for _, name := range []string{"a", "z"} {
					ctx, x := e.global()
					xids = append(xids, x)
					tx, err := e.db.BeginTx(ctx, nil)
					require.NoError(t, err)
					defer tx.Rollback()
					_, err = tx.Exec("SELECT 1") // so that it cannot restart
					require.NoError(t, err)
					go func() {
						result, err := tx.Exec("INSERT IGNORE INTO "+table+" (name) VALUES (?), (?)", "m"+name, name)
						if err != nil {
							ended <- err
							return
						}
						n, _ := result.RowsAffected()
						assert.EqualValues(t, 1, n)
						ended <- tx.Commit()
					}()
				}
				defer third.Rollback() // This must run first, because the other transactions cannot end while they wait for third.
				e.awaitLockWaits(2)
				require.NoError(t, third.Commit())
				require.NoError(t, errors.Join(<-ended, <-ended), table)
				require.Equal(t, "a\nb\nma\nmz\ny\nz\n", e.dump("SELECT name FROM "+table+" ORDER BY name"))
				for _, x := range xids {
					e.tc.rollback(x)
				}
				require.Equal(t, "a\nb\ny\nz\n", e.dump("SELECT name FROM "+table+" ORDER BY name"))
			}
		}
	})
}
