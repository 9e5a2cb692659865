package at_test

import (
	"database/sql"
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
)

// Rows that appear between the before image and the statement are changed as in plain SQL, and a rollback restores
// them.
func TestRowsThatAppearAfterTheImage(t *testing.T) {
	const appeared, updates = "8|80|new\n9|90|new\n", " ON DUPLICATE KEY UPDATE n = VALUES(n)"
	cases := map[string]string{
		"INSERT INTO stock VALUES (9, 1, 'x')" + updates:                               "8|80|new\n9|1|new\n",
		"INSERT INTO stock VALUES (9, 90, 'x')" + updates + "; -- stays":               appeared,
		"INSERT INTO stock VALUES (8, 80, 'x'), (9, 1, 'x')" + updates:                 "8|80|new\n9|1|new\n", // it counts as two new rows
		"INSERT INTO stock VALUES (1, 1, 'x'), (7, 1, 'x'), (9, 1, 'x')" + updates:     "7|1|x\n8|80|new\n9|1|new\n",
		"INSERT INTO stock VALUES (7, 1, 'x'), (9, 1, 'x')" + updates + " RETURNING n": "7|1|x\n8|80|new\n9|1|new\n",
		"REPLACE INTO stock VALUES (9, 1, 'x')":                                        "8|80|new\n9|1|x\n",
		"REPLACE INTO stock VALUES (9, 90, 'new')":                                     appeared,
		"REPLACE INTO stock VALUES (9, 1, 'x') RETURNING n":                            "8|80|new\n9|1|x\n",
		"INSERT IGNORE INTO stock VALUES (9, 1, 'x')":                                  appeared,
		"INSERT IGNORE INTO stock VALUES (1, 1, 'x'), (7, 1, 'x'), (9, 1, 'x')":        "7|1|x\n" + appeared,
		"INSERT IGNORE INTO stock VALUES (7, 1, 'x'), (9, 1, 'x') RETURNING n":         "7|1|x\n" + appeared,
		"UPDATE stock SET n = n - 1 WHERE id = 9 AND n > 0":                            "8|80|new\n9|89|new\n",
		"UPDATE stock SET note = 'b' WHERE n >= 20":                                    "8|80|b\n9|90|b\n", // Row 2 keeps its values, so the count proves little.
		"DELETE FROM stock WHERE n >= 20":                                              "",
		"DELETE FROM stock WHERE id IN (1, 9)":                                         "8|80|new\n",
	}
	for _, countsFound := range []bool{false, true} {
		onMySQL(t, settings{
			wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} },
			dsn:  func(c *mysql.Config) { c.ClientFoundRows = countsFound },
		}, stock, func(t *testing.T, e *env) {
			f, before, due := e.inner.(*faulty), e.dump(allStock), make(chan struct{}, 1)
			f.executing = func(query string) {
				if strings.Contains(query, " stock ") && len(due) > 0 { // AT quotes the name
					<-due
					e.run("INSERT INTO stock VALUES (8, 80, 'new'), (9, 90, 'new')")
				}
			}
			f.preparing = f.executing
			for statement, want := range cases {
				for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead} {
					locksGap := level == sql.LevelRepeatableRead && strings.Contains(statement, "WHERE")
					if locksGap || strings.Contains(statement, "RETURNING") && e.server() != "MariaDB" {
						continue
					}
					ctx, x := e.global()
					tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
					require.NoError(t, err)
					if countsFound { // In these cases, also make the transaction non-restartable.
						_, err = tx.Exec("UPDATE stock SET n = 0 WHERE id = 2")
						require.NoError(t, err)
					}
					due <- struct{}{}
					_, err = tx.Exec(strings.Replace(statement, " stock ", " stock /* "+x+" */ ", 1)) // so that it is prepared again
					require.NoError(t, err, "%s under %v", statement, level)
					require.NoError(t, tx.Commit())
					require.Equal(t, want, e.dump("SELECT * FROM stock WHERE id > 3 ORDER BY id"), statement)
					e.tc.rollback(x)
					require.Equal(t, before+appeared, e.dump(allStock), "%s under %v", statement, level)
					e.run("DELETE FROM stock WHERE id > 3")
				}
			}
		})
	}
}

// These upserts cannot be guarded. Their row counts are the same whether or not they conflict with the other session's
// new rows.
func TestAnUpsertTakesNoForeignRowForItsOwn(t *testing.T) {
	onMySQL(t, settings{wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} }}, stock, func(t *testing.T, e *env) {
		f, before, due := e.inner.(*faulty), e.dump(allStock), make(chan struct{}, 1)
		f.executing = func(query string) {
			if strings.Contains(query, " stock ") && len(due) > 0 {
				<-due
				e.run("INSERT INTO stock VALUES (8, 80, 'new'), (9, 90, 'new')")
			}
		}
		f.preparing = f.executing
		run := func(statements ...string) (err error) {
			ctx, x := e.global()
			defer e.tc.rollback(x)
			tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
			require.NoError(t, err)
			for _, statement := range statements {
				if _, err := tx.Exec(statement); err != nil {
					require.NoError(t, tx.Rollback())
					return err
				}
			}
			return tx.Commit()
		}
		for _, statement := range []string{
			"REPLACE INTO stock VALUES (1, 1, 'x'), (9, 90, 'new')",
			"INSERT IGNORE INTO stock VALUES (8, 80, 'x'), (9, 1, 'x') ON DUPLICATE KEY UPDATE n = VALUES(n)",
		} {
			due <- struct{}{}
			err := run(statement)
			require.Equal(t, before+"8|80|new\n9|90|new\n", e.dump(allStock), statement)
			require.NoError(t, err, statement)
			e.run("DELETE FROM stock WHERE id > 3")
		}
		require.NoError(t, run("DELETE FROM stock WHERE id = 2", "REPLACE INTO stock VALUES (1, 1, 'x'), (2, 2, 'x'), (7, 7, 'x')"))
		require.Equal(t, before, e.dump(allStock))
	})
}

func TestAnUpsertWhoseRowsConflictRunsOnce(t *testing.T) {
	tags := []string{"CREATE TABLE tag (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(9) UNIQUE)"}
	onMySQL(t, settings{}, tags, func(t *testing.T, e *env) {
		ctx, x := e.global()
		_, err := e.db.ExecContext(ctx, "INSERT INTO tag (name) VALUES (?), (?) ON DUPLICATE KEY UPDATE name = name", "Go", "go")
		require.NoError(t, err)
		require.Equal(t, "1|Go\n", e.dump("SELECT * FROM tag"))
		e.tc.rollback(x)
		require.Empty(t, e.dump("SELECT * FROM tag"))
	})
}
