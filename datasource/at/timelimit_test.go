package at_test

import (
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var withLines = append([]string{
	"CREATE TABLE item (id INT PRIMARY KEY, n INT)", "INSERT INTO item VALUES (1, 1), (2, 2), (3, 3)",
	"CREATE TABLE line (id INT PRIMARY KEY, item INT, FOREIGN KEY (item) REFERENCES item (id) ON DELETE CASCADE)",
}, "INSERT INTO line VALUES (1, 1), (2, 1), (3, 2)")

// withSetting opens a database with a DSN parameter that applies to AT's data source, but not to the plain pool.
func withSetting(t *testing.T, dsn, name, value string) *env {
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	plain, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	cfg = cfg.Clone()
	cfg.Params = map[string]string{name: value}
	inner, err := at.NewMySQL(cfg)
	require.NoError(t, err)
	return open(t, schema.MySQL, inner, plain, settings{}, withLines)
}

// behindLock runs work while another session locks a table's rows. It releases the locks when work has waited longer
// than the time limit, or has finished.
func (e *env) behindLock(table string, work func()) {
	holder, err := e.plain.Begin()
	require.NoError(e.t, err)
	_, err = holder.Exec("SELECT 1 FROM " + table + " FOR UPDATE")
	require.NoError(e.t, err)
	ended := make(chan struct{})
	go func() {
		defer holder.Rollback()
		assert.Eventually(e.t, func() bool {
			select {
			case <-ended:
				return true
			default:
				return e.dump("SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE '%FOR UPDATE%' AND time >= 2") != ""
			}
		}, patience, 50*time.Millisecond)
	}()
	defer close(ended)
	work()
}

// MySQL's max_execution_time applies only to SELECTs. It must not make a write fail through the SELECTs that read its
// images.
func TestImagesDoNotInheritMaxExecutionTime(t *testing.T) {
	parts := map[string]func(*testing.T){}
	for statement, locked := range map[string]string{
		"UPDATE item SET n = 5 WHERE id = 1":                                     "item",
		"UPDATE item SET n = 5 WHERE n < 3":                                      "item",
		"INSERT INTO item VALUES (1, 1), (2, 2) ON DUPLICATE KEY UPDATE n = 7":   "item",
		"DELETE FROM item WHERE id = 1":                                          "line",
		"WITH one AS (SELECT 1 AS id) UPDATE item JOIN one USING (id) SET n = 9": "item",
	} {
		parts[statement] = func(t *testing.T) {
			e := withSetting(t, testenv.MySQL(t), "max_execution_time", "300")
			ctx, _ := e.global()
			e.behindLock(locked, func() { e.exec(ctx, statement) })
		}
	}
	parts["a locking read keeps the limit"] = func(t *testing.T) {
		e := withSetting(t, testenv.MySQL(t), "max_execution_time", "300")
		ctx, _ := e.global()
		e.exec(ctx, "UPDATE item SET n = 0 WHERE id = 3")
		e.behindLock("item", func() {
			_, err := e.db.ExecContext(ctx, "SELECT n FROM item WHERE id = 1 FOR UPDATE")
			assert.ErrorIs(t, err, &mysql.MySQLError{Number: 3024})
		})
	}
	testenv.Together(t, parts)
}

func TestARollbackDoesNotInheritTimeLimits(t *testing.T) {
	test := func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE item SET n = 0")
		e.behindLock("item", func() { e.tc.rollback(x) })
		assert.Equal(t, "6\n", e.dump("SELECT SUM(n) FROM item"))
	}
	testenv.Together(t, map[string]func(*testing.T){
		"MySQL":   func(t *testing.T) { test(t, withSetting(t, testenv.MySQL(t), "max_execution_time", "300")) },
		"MariaDB": func(t *testing.T) { test(t, withSetting(t, testenv.MariaDB(t), "max_statement_time", "0.3")) },
	})
}

func TestOwnReadsDoNotInheritSelectLimit(t *testing.T) {
	for _, server := range testenv.MySQLServers() {
		e := withSetting(t, server.Database(t), "sql_select_limit", "1")
		e.run("CREATE TABLE tag (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(9) UNIQUE)")
		state := func() string {
			return e.dump("SELECT * FROM item") + e.dump("SELECT * FROM line") + e.dump("SELECT * FROM tag")
		}
		before := state()
		for _, statement := range []string{
			"UPDATE item SET n = 5", "UPDATE item SET n = 5 WHERE id IN (1, 2)", "DELETE FROM item", "INSERT INTO item VALUES (7, 1), (8, 1)",
			"INSERT INTO item VALUES (1, 1), (2, 2), (7, 7), (8, 8) ON DUPLICATE KEY UPDATE n = 9", "REPLACE INTO line VALUES (1, 2), (2, 2), (8, 2), (9, 2)",
			"INSERT INTO item SELECT id + 10, n FROM item", "INSERT INTO tag (name) SELECT id FROM item", "INSERT INTO tag (name) VALUES ('a'), ('b')",
			"INSERT INTO line SELECT id, 3 FROM item ON DUPLICATE KEY UPDATE item = 3",
			"UPDATE item JOIN line ON line.item = item.id SET n = 0, line.item = 3", "UPDATE item SET n = 0 ORDER BY n LIMIT 2",
		} {
			ctx, x := e.global()
			result, err := e.db.ExecContext(ctx, statement)
			if assert.NoError(t, err, "%s: %s", server.Name, statement) {
				n, _ := result.RowsAffected()
				assert.Greater(t, n, int64(1), "%s: %s", server.Name, statement)
			}
			e.tc.rollback(x)
			require.Equal(t, before, state(), "%s: %s", server.Name, statement)
		}
	}
}
