package datasource_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// notes is a MySQL database with the tables note and intruder. db is a data source with a single connection.
type notes struct {
	dsn       string
	t         *testing.T
	mode      datasource.Mode
	tc        coordinator
	db, plain *sql.DB
}

var modeNames = map[datasource.Mode]string{datasource.AT: "AT", datasource.XA: "XA"}

// onNotes runs a test on each MySQL server in each mode. options holds the parameters for the data source's DSN.
func onNotes(t *testing.T, options string, test func(*testing.T, *notes)) {
	for _, server := range testenv.MySQLServers() {
		for mode, name := range modeNames {
			t.Run(server.Name+"/"+name, func(t *testing.T) { test(t, openNotes(t, mode, server.Database(t), options)) })
		}
	}
}

func openNotes(t *testing.T, mode datasource.Mode, dsn, options string) *notes {
	prepared(t, "mysql", dsn)
	plain, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, plain.Close()) })
	for _, statement := range []string{
		"CREATE TABLE IF NOT EXISTS note (id INT PRIMARY KEY, body LONGBLOB, title VARCHAR(50) UNIQUE)",
		"REPLACE INTO note (id, body) VALUES (1, 'first')",
		"CREATE TABLE IF NOT EXISTS intruder (id INT) ENGINE = MyISAM", // MyISAM has no rollback, which would hide an injected row
	} {
		_, err := plain.Exec(statement)
		require.NoError(t, err)
	}
	n := &notes{t: t, dsn: dsn, mode: mode, plain: plain}
	n.db, err = datasource.Open(t.Context(), &n.tc, datasource.Config{Driver: "mysql", DSN: testenv.WithParameters(dsn, options), Mode: mode})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.db.Close()) })
	n.db.SetMaxOpenConns(1)
	return n
}

// global runs work in a global transaction, which it then rolls back.
func (n *notes) global(work func(context.Context)) {
	x := "127.0.0.1:8091:" + rand.Text()
	defer func() {
		for i, b := range slices.Backward(n.tc.branches) {
			if b.XID == x {
				branch := rm.Branch{XID: x, ID: int64(i + 1), Type: b.Type, ResourceID: b.ResourceID, ApplicationData: b.ApplicationData}
				status, err := n.tc.resources[0].Rollback(n.t.Context(), branch)
				assert.NoError(n.t, err)
				assert.Equal(n.t, protocol.BranchPhaseTwoRollbacked, status)
			}
		}
	}()
	work(xid.NewContext(n.t.Context(), x))
}

// local runs work in a local transaction that belongs to a global transaction, and then rolls the local transaction
// back.
func (n *notes) local(work func(*sql.Tx)) {
	tx, err := n.db.BeginTx(xid.NewContext(n.t.Context(), "127.0.0.1:8091:"+rand.Text()), nil)
	require.NoError(n.t, err)
	defer tx.Rollback()
	work(tx)
}

func (n *notes) set(settings string) {
	_, err := n.db.Exec("SET " + settings)
	require.NoError(n.t, err)
}

// runner is a *sql.DB or a *sql.Tx.
type runner interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
	PrepareContext(context.Context, string) (*sql.Stmt, error)
}

func valueOf(t *testing.T, db runner, query string, args ...any) string {
	t.Helper()
	var v sql.NullString
	require.NoError(t, db.QueryRowContext(t.Context(), query, args...).Scan(&v), query)
	return v.String
}

// sessionStatus returns the value of a session status counter.
func sessionStatus(t *testing.T, db runner, name string) (n int) {
	require.NoError(t, db.QueryRowContext(t.Context(), "SHOW SESSION STATUS LIKE '"+name+"'").Scan(&name, &n))
	return n
}

const intrusion = "; INSERT INTO intruder VALUES (1); -- "

// requireNoIntruder checks that a statement inserts nothing into the table intruder. It runs the statement through
// Exec, Query and Prepare, inside and outside of a global transaction. The statement itself may fail.
func (n *notes) requireNoIntruder(query string, args ...any) {
	for way, run := range map[string]func(context.Context, runner){
		"Exec":  func(ctx context.Context, db runner) { _, _ = db.ExecContext(ctx, query, args...) },
		"Query": func(ctx context.Context, db runner) { _ = db.QueryRowContext(ctx, query, args...).Scan() },
		"Prepare": func(ctx context.Context, db runner) {
			if s, err := db.PrepareContext(ctx, query); err == nil {
				_, _ = s.ExecContext(ctx, args...)
				_ = s.Close()
			}
		},
	} {
		run(datasource.AllowLocal(n.t.Context()), n.db)
		n.local(func(tx *sql.Tx) { run(n.t.Context(), tx) })
		require.Equal(n.t, "0", valueOf(n.t, n.plain, "SELECT COUNT(*) FROM intruder"), "%s of %q with %q", way, query, args)
	}
}

// doubleByte holds two characters for each double-byte character set. The last byte of the first is a backslash, and
// the last byte of the second is a backtick.
var doubleByte = map[string]struct{ backslash, backtick string }{
	"gbk": {"\xd5\\", "\xd5`"}, "gb18030": {"\xd5\\", "\xd5`"}, "big5": {"\xb3\\", "\xb3`"}, "sjis": {"\x95\\", "\x95`"}, "cp932": {"\x95\\", "\x95`"},
}

// eachDoubleByte runs a test in each character set of doubleByte that the server supports.
func (n *notes) eachDoubleByte(test func(backslash, backtick string)) {
	for name, c := range doubleByte {
		if valueOf(n.t, n.plain, "SELECT COUNT(*) FROM information_schema.character_sets WHERE character_set_name = ?", name) == "1" {
			n.set("NAMES " + name)
			test(c.backslash, c.backtick)
		}
	}
}

const updateNote = "UPDATE note SET body = ? WHERE id = 1"

func TestAnArgumentNeverBecomesAStatement(t *testing.T) {
	for _, options := range []string{"", "interpolateParams=true", "interpolateParams=true&multiStatements=true"} {
		t.Run(options, func(t *testing.T) {
			onNotes(t, options, func(t *testing.T, n *notes) {
				n.eachDoubleByte(func(backslash, backtick string) {
					lead := backslash[:1]
					n.requireNoIntruder(updateNote, []byte(lead+"'"+intrusion))
					n.requireNoIntruder("SELECT ?", lead+"'"+intrusion)
					n.requireNoIntruder("SELECT ?, ?", backslash, intrusion)
					n.requireNoIntruder("SELECT ?, ';/*', ?", backslash, "*/ INSERT INTO intruder VALUES (1) -- ")
					// In these statements, the driver mistakes a quoted question mark for the placeholder.
					n.requireNoIntruder("SELECT '"+backslash+"', '?'", intrusion)
					n.requireNoIntruder("SELECT 1 AS `"+backtick+"?` -- `", "`"+intrusion)
				})
				n.set("NAMES utf8mb4, sql_mode = 'ANSI_QUOTES'")
				n.requireNoIntruder(`SELECT 1 AS "\", '"?'`, intrusion)
			})
		})
	}
	t.Run("by the DSN", func(t *testing.T) {
		onNotes(t, "interpolateParams=true&character_set_client=gbk", func(t *testing.T, n *notes) {
			n.requireNoIntruder(updateNote, "\xbf'"+intrusion)
			_, err := n.db.ExecContext(datasource.AllowLocal(t.Context()), "UPDATE note SET title = ? WHERE id = 1", "\xd5\\'; \xd5\\")
			require.NoError(t, err)
			assert.Equal(t, "誠'; 誠", valueOf(t, n.plain, "SELECT title FROM note"))
		})
	})
}

// The driver learns about settings that init_connect has made only from the response to its first statement.
func TestAnArgumentInASessionThatTheServerHasSetUp(t *testing.T) {
	_, dsn := testenv.OwnMariaDB(t)
	root := openNotes(t, datasource.AT, dsn, "")
	for _, statement := range []string{"CREATE USER shop IDENTIFIED BY 'shop'", "GRANT ALL ON qiao_test.* TO shop"} {
		_, err := root.plain.Exec(statement)
		require.NoError(t, err)
	}
	for setting, arg := range map[string]string{"NAMES gbk": "\xbf'", "sql_mode = NO_BACKSLASH_ESCAPES": "'"} {
		_, err := root.plain.Exec("SET GLOBAL init_connect = 'SET " + setting + "'")
		require.NoError(t, err)
		for mode := range modeNames {
			n := openNotes(t, mode, "shop:shop"+dsn[strings.LastIndex(dsn, "@"):], "interpolateParams=true")
			n.db.SetMaxIdleConns(0)
			n.requireNoIntruder(updateNote, []byte(arg+intrusion))
		}
	}
}

// No combination of quotes and comments may let a second statement reach the server if the DSN does not allow multiple
// statements.
func TestATextNeverHoldsASecondStatement(t *testing.T) {
	openers := []string{
		"'", `"`, "`", `'\'`, `"\"`, "'\xd5\\'", "'\\\xd5\\'", "'\x95\\'", "`\xd5``", "a\xd5`", "1\xd5`", "'\x81\x30\x81\\'", "'\xd5\xd5\\''",
		"/*'*/", "/*!'*/'*/", "/*!99999 '*/", "--'\n'", "-- '\n", "--\xa0'\n", "#'\r'\n", "[']", "$$'$$",
	}
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			n := openNotes(t, datasource.XA, server.Database(t), "")
			sessions := []string{"NAMES gbk", "NAMES big5", "NAMES sjis", "NAMES latin1", "sql_mode = 'ANSI_QUOTES'", "sql_mode = 'NO_BACKSLASH_ESCAPES'"}
			if server.Name == "MariaDB" {
				sessions = append(sessions, "sql_mode = 'MSSQL'")
			} else {
				sessions = append(sessions, "NAMES gb18030, sql_mode = ''")
			}
			for _, session := range sessions {
				n.set(session)
				for _, start := range []string{"SELECT 1 %s", "SELECT /*+ QB_NAME(%s */ 1"} {
					for _, opener := range openers {
						for _, closer := range []string{"", "'", `"`, "`"} {
							query := fmt.Sprintf(start, opener) + intrusion + closer
							_, _ = n.db.ExecContext(datasource.AllowLocal(t.Context()), query) // most are syntax errors
							require.Equal(t, "0", valueOf(t, n.plain, "SELECT COUNT(*) FROM intruder"), "SET %s; %q", session, query)
						}
					}
				}
			}
		})
	}
}

// A statement with semicolons in its literals or comments must work without being prepared, because a server may have
// max_prepared_stmt_count=0, and a proxy may not support prepared statements.
func TestSemicolonsNeedNoPreparedStatement(t *testing.T) {
	onNotes(t, "interpolateParams=true", func(t *testing.T, n *notes) {
		check := func(ctx context.Context, db runner) {
			for literal, want := range map[string]string{`';'`: ";", `'it\'s;'`: "it's;", `"订单\\;" /* ; */`: `订单\;`} {
				for _, arg := range []string{"", `订单'; \`} {
					before := sessionStatus(t, db, "Com_stmt_prepare")
					_, err := db.ExecContext(ctx, "UPDATE note SET body = CONCAT("+literal+", ?) WHERE id = 1", arg)
					require.NoError(t, err)
					assert.Equal(t, want+arg, valueOf(t, db, "SELECT body FROM note WHERE body <> "+literal+" OR id = 1; -- ;"))
					assert.Equal(t, before, sessionStatus(t, db, "Com_stmt_prepare"), "%s with %q", literal, arg)
				}
			}
		}
		check(datasource.AllowLocal(t.Context()), n.db)
		if n.mode == datasource.XA {
			n.local(func(tx *sql.Tx) { check(t.Context(), tx) })
		}
	})
}

func TestArgumentsDoNotStayInTheSession(t *testing.T) {
	const secret = "sécret"
	onNotes(t, "", func(t *testing.T, n *notes) {
		requireClean := func(after string) {
			for i := range 12 {
				require.Empty(t, valueOf(t, n.db, fmt.Sprint("SELECT @qiao_", i)), after)
			}
			for i := range 3 {
				const unknownStatement = 1243
				_, err := n.db.Exec(fmt.Sprint("DEALLOCATE PREPARE qiao_", i))
				require.EqualValues(t, unknownStatement, wrap.MySQLNumber(err), after)
			}
		}
		session := valueOf(t, n.db, "SELECT CONNECTION_ID()")
		for statement, succeeds := range map[string]bool{
			"UPDATE note SET body = ?, title = ? WHERE id = 1":            true,
			"INSERT INTO note VALUES (1, ?, ?)":                           false,
			"UPDATE note SET body = ?, title = missing + ? WHERE id = 1":  false,
			"UPDATE note SET body = ? WHERE id = 1 AND missing + ? = 'a'": false,
		} {
			work := func(tx *sql.Tx) {
				_, err := tx.Exec(statement, secret, secret)
				require.Equal(t, succeeds, err == nil, "%s: %v", statement, err)
				_, err = tx.Exec(updateNote, secret)
				require.NoError(t, err)
			}
			n.local(work)
			requireClean("a rollback of " + statement)
			n.global(func(ctx context.Context) {
				tx, err := n.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				work(tx)
				require.NoError(t, tx.Commit())
			})
			requireClean("a commit of " + statement)
			n.global(func(ctx context.Context) { _, _ = n.db.ExecContext(ctx, statement, secret, secret) })
			requireClean(statement)
		}
		require.Equal(t, session, valueOf(t, n.db, "SELECT CONNECTION_ID()"), "a new session would prove nothing")
	})
}

// The statement that clears the bound arguments must not run between a write and the ROW_COUNT() query about that
// write.
func TestRowCountFollowsABoundWrite(t *testing.T) {
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			openNotes(t, datasource.XA, server.Database(t), "").local(func(tx *sql.Tx) {
				_, err := tx.Exec(updateNote, "second")
				require.NoError(t, err)
				assert.Equal(t, "1", valueOf(t, tx, "SELECT ROW_COUNT()"))
			})
		})
	}
}

func TestTheDriverBindsExpensiveArguments(t *testing.T) {
	var many []any
	for id := range 100 {
		many = append(many, id+2, []byte("body"), nil)
	}
	onNotes(t, "", func(t *testing.T, n *notes) {
		for name, c := range map[string]struct {
			query    string
			args     []any
			byDriver bool
		}{
			"ordinary":    {updateNote, []any{strings.Repeat(`{"a": "\u003c"}`, 20)}, false},
			"backslashes": {updateNote, []any{strings.Repeat(`\u003c`, 1000)}, true},
			"long":        {updateNote, []any{strings.Repeat("a", 100<<10)}, true},
			"many":        {"INSERT INTO note VALUES (?, ?, ?)" + strings.Repeat(", (?, ?, ?)", 99), many, true},
		} {
			before := sessionStatus(t, n.db, "Com_execute_sql")
			n.local(func(tx *sql.Tx) {
				_, err := tx.Exec(c.query, c.args...)
				require.NoError(t, err, name)
			})
			assert.Equal(t, c.byDriver, sessionStatus(t, n.db, "Com_execute_sql") == before, name)
		}
	})
}

func TestACountOfRowsMayHaveAnyType(t *testing.T) {
	onNotes(t, "", func(t *testing.T, n *notes) {
		_, err := n.plain.Exec("INSERT INTO note (id) VALUES (2), (3), (4)")
		require.NoError(t, err)
		queries := []string{
			"DELETE FROM note ORDER BY id LIMIT ?",
			"DELETE FROM note WHERE id IN (1, 2, 3) ORDER BY id LIMIT ?",
			"UPDATE note SET body = 'b' WHERE id = 1 LIMIT /* at most */ ?",
			"UPDATE note SET body = (SELECT 'b' UNION SELECT 'c' LIMIT 1, ?) WHERE id = 1",
			"UPDATE note SET body = (SELECT 'b' UNION SELECT 'c' LIMIT 1, /* at most */ ?) WHERE id = 1",
			"SELECT id FROM note ORDER BY id LIMIT 1, ? FOR UPDATE",
		}
		for _, query := range queries {
			for _, count := range []any{2, "2", []byte("2"), 2.6} {
				outcome := func(tx *sql.Tx) string {
					var err error
					if strings.HasPrefix(query, "SELECT") {
						err = tx.QueryRow(query, count).Scan(new(int))
					} else {
						_, err = tx.Exec(query, count)
					}
					return fmt.Sprint(wrap.MySQLNumber(err), " ", valueOf(t, tx, "SELECT GROUP_CONCAT(CONCAT_WS(' ', id, body) ORDER BY id) FROM note"))
				}
				plain, err := n.plain.Begin()
				require.NoError(t, err)
				want := outcome(plain)
				require.NoError(t, plain.Rollback())
				n.local(func(tx *sql.Tx) { assert.Equal(t, want, outcome(tx), "%s with %#v", query, count) })
			}
		}
	})
}

func TestCharactersThatEndInPunctuation(t *testing.T) {
	const all = "SELECT GROUP_CONCAT(CONCAT_WS(' ', id, HEX(body)) ORDER BY id) FROM note"
	onNotes(t, "multiStatements=true", func(t *testing.T, n *notes) {
		_, err := n.plain.Exec("CREATE TABLE tag (name VARCHAR(9) COLLATE utf8mb4_bin PRIMARY KEY)")
		require.NoError(t, err)
		n.eachDoubleByte(func(backslash, backtick string) {
			fill := strings.NewReplacer("表", backslash, "名", backtick).Replace
			original := valueOf(t, n.plain, all)
			n.global(func(ctx context.Context) {
				tx, err := n.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				for _, statement := range []string{
					"INSERT INTO note VALUES (2, 'a', '表')",
					`UPDATE note SET body = '表\'表' WHERE title = '表'`,
					`UPDATE note SET body = '表' WHERE id = 1; INSERT INTO note VALUES (3, "表;", '名') -- '`,
					"UPDATE note SET body = CONCAT(body, (SELECT '表' AS `名`)) WHERE id = 3",
					"UPDATE note SET body = CONCAT(body, (SELECT '名' AS 表名)) WHERE id = 3",
					`INSERT INTO tag VALUES ('表'), ('\\表名\\')`,
				} {
					_, err := tx.Exec(fill(statement))
					require.NoError(t, err, "%q", fill(statement))
				}
				want := fmt.Sprintf("1 %X,2 %X,3 %X", backslash, fill("表'表"), fill("表;表名"))
				assert.Equal(t, want, valueOf(t, tx, all))
				require.NoError(t, tx.Commit())
			})
			require.Equal(t, original, valueOf(t, n.plain, all))
			require.Equal(t, "0", valueOf(t, n.plain, "SELECT COUNT(*) FROM tag"))

			n.global(func(ctx context.Context) {
				branches := len(n.tc.branches)
				var got string
				require.NoError(t, n.db.QueryRowContext(ctx, fill("SELECT LOWER(HEX('表')) AS `名;`")).Scan(&got))
				assert.Equal(t, hex.EncodeToString([]byte(backslash)), got)
				assert.Len(t, n.tc.branches, branches, "it only reads")

				hidden := fill("SELECT '表'; COMMIT; INSERT INTO intruder VALUES (1) -- '")
				require.Error(t, n.db.QueryRowContext(ctx, hidden).Scan(&got))
				tx, err := n.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
				require.NoError(t, err)
				defer tx.Rollback()
				assert.Equal(t, backslash, valueOf(t, tx, fill("SELECT '表'")))
				_, err = tx.Exec(hidden)
				require.ErrorIs(t, err, datasource.ErrUnsupported)
				_, err = tx.Exec(fill("SET NAMES latin1; SELECT '表', '; COMMIT; INSERT INTO intruder VALUES (1) -- '"))
				require.ErrorIs(t, err, datasource.ErrUnsupported)
			})
			require.Equal(t, "0", valueOf(t, n.plain, "SELECT COUNT(*) FROM intruder"))
		})
	})
}
