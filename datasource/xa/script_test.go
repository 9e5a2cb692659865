package xa_test

import (
	"context"
	"database/sql"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// wire intercepts the traffic between the driver and a MySQL server.
type wire struct {
	// edit changes each query before it is sent.
	edit atomic.Pointer[func(string) string]
	// lose selects queries by a substring. The responses to these queries are lost.
	lose atomic.Pointer[string]
	// branch is the connection that most recently sent XA START.
	branch atomic.Pointer[wireConn]
}

func (w *wire) replace(oldnew ...string) { w.edit.Store(new(strings.NewReplacer(oldnew...).Replace)) }

type wireConn struct {
	net.Conn
	wire       *wire
	sent, lost bool
	trips      atomic.Int64
}

func (c *wireConn) Write(p []byte) (int, error) {
	const comQuery = 3
	c.sent = true
	if len(p) < 5 || p[3] != 0 || p[4] != comQuery {
		return c.Conn.Write(p)
	}
	text := (*c.wire.edit.Load())(string(p[5:]))
	if strings.Contains(text, "XA START") {
		c.wire.branch.Store(c)
	}
	lose := c.wire.lose.Load()
	c.lost = lose != nil && strings.Contains(text, *lose)
	n := len(text) + 1
	_, err := c.Conn.Write(append([]byte{byte(n), byte(n >> 8), byte(n >> 16), 0, comQuery}, text...))
	return len(p), err
}

func (c *wireConn) Read(p []byte) (int, error) {
	if c.sent {
		c.sent = false
		c.trips.Add(1)
	}
	n, err := c.Conn.Read(p)
	if c.lost {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// onWire runs a test with the connector of datasource.Open, on servers that report logBin as their log_bin.
func onWire(t *testing.T, logBin string, test func(*testing.T, *env, *wire)) {
	parts := map[string]func(*testing.T){}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = func(t *testing.T) {
			e, w := openOnWire(t, server.Database(t), logBin)
			test(t, e, w)
		}
	}
	testenv.Together(t, parts)
}

func openOnWire(t *testing.T, dsn, logBin string) (*env, *wire) {
	w := new(wire)
	w.replace("@@log_bin", logBin)
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	cfg.Logger = &mysql.NopLogger{}
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		return &wireConn{Conn: c, wire: w}, err
	}
	inner, err := pipeline.NewMySQL(cfg)
	require.NoError(t, err)
	return open(t, inner, xa.Config{Dialect: schema.MySQL}), w
}

func (e *env) begin() (*sql.Tx, string) {
	e.t.Helper()
	ctx, x := e.beginGlobal()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(e.t, err)
	e.t.Cleanup(func() { _ = tx.Rollback() })
	return tx, x
}

func addOne(tx *sql.Tx) error {
	_, err := tx.Exec("UPDATE `account` SET balance = balance + ? WHERE id = ? AND 'a' <> ?", 1, 1, "b")
	return err
}

func TestRoundTripsOfPhaseOne(t *testing.T) {
	for logBin, oneByOne := range map[string]int64{"0": 5, "1": 6} {
		onWire(t, logBin, func(t *testing.T, e *env, w *wire) {
			trips := func(e *env) int64 {
				ctx, x := e.beginGlobal()
				e.change(ctx, 2, 1)
				e.commit(x)
				session := w.branch.Load()
				before := session.trips.Load()
				tx, x := e.begin()
				require.NoError(t, addOne(tx))
				require.NoError(t, tx.Commit())
				require.Len(t, e.inDoubt(x), 1)
				defer e.commit(x)
				return session.trips.Load() - before
			}
			assert.EqualValues(t, 2, trips(e))
			w.edit.Store(new(func(text string) string {
				first, _, _ := strings.Cut(text, ";")
				return strings.ReplaceAll(first, "@@log_bin", logBin)
			}))
			assert.Equal(t, oneByOne, trips(e.reopen(xa.Config{})), "behind a proxy that runs only the first statement")
			assert.Equal(t, "102 102 100", e.balances())
		})
	}
}

// No matter which statement of the first script fails, the next statement either runs in the branch or is refused.
func TestFirstTextFails(t *testing.T) {
	onWire(t, "0", func(t *testing.T, e *env, w *wire) {
		for _, fault := range [][]string{{"`account`", "missing"}, {"; SET @", " nonsense; SET @"}, {"; SET @", " # SET @"}} {
			w.replace(fault...)
			tx, x := e.begin()
			require.Error(t, addOne(tx), fault)
			w.replace()
			require.NoError(t, addOne(tx), fault)
			require.NoError(t, tx.Commit(), fault)
			require.Equal(t, "100 100 100", e.balances(), fault)
			e.rollback(x)
		}
		for _, fault := range []func(){func() { w.replace("XA START", "XA nonsense") }, func() { w.lose.Store(new("XA START")) }} {
			fault()
			tx, x := e.begin()
			require.Error(t, addOne(tx))
			w.replace()
			require.ErrorIs(t, addOne(tx), xa.ErrMustRollBack)
			require.ErrorIs(t, tx.Commit(), xa.ErrMustRollBack)
			require.Equal(t, protocol.BranchPhaseOneFailed, e.tc.reported(e.onlyBranch(x).ID))
		}
		e.requireClean()
		require.Equal(t, "100 100 100", e.balances())
	})
}

// A branch that is reported as failed gets no phase two, so it must not stay prepared.
func TestLastTextFails(t *testing.T) {
	onWire(t, "1", func(t *testing.T, e *env, w *wire) {
		for name, fault := range map[string]func(){
			"XA END":      func() { w.replace("; XA PREPARE", " nonsense; XA PREPARE") },
			"XA PREPARE":  func() { w.replace("XA PREPARE", "XA nonsense") },
			"the query":   func() { w.replace("; SELECT", "; SELECT nonsense,") },
			"read-only":   func() { w.replace("; SELECT", "; SELECT 1,") },
			"truncated":   func() { w.replace("; XA PREPARE", " # ") },
			"lost answer": func() { w.lose.Store(new("XA PREPARE")) },
		} {
			w.replace()
			w.lose.Store(nil)
			tx, x := e.begin()
			require.NoError(t, addOne(tx))
			fault()
			err := tx.Commit()
			require.Error(t, err, name)
			require.Equal(t, protocol.BranchPhaseOneFailed, e.tc.reported(e.onlyBranch(x).ID), "%s: %v", name, err)
			require.Empty(t, e.inDoubt(x), name)
		}
		e.requireClean()
		require.Equal(t, "100 100 100", e.balances())
	})
}

// The branch is started before its first statement, no matter how that statement is sent.
func TestEveryFirstStatementIsInTheBranch(t *testing.T) {
	const write = "UPDATE account SET balance = 0"
	onWire(t, "0", func(t *testing.T, e *env, _ *wire) {
		for name, first := range map[string]func(*sql.Tx){
			"none":    func(*sql.Tx) {},
			"a query": func(tx *sql.Tx) { require.ErrorIs(t, tx.QueryRow(write).Scan(), sql.ErrNoRows) },
			"prepared": func(tx *sql.Tx) {
				s, err := tx.Prepare(write)
				require.NoError(t, err)
				_, err = s.Exec()
				require.NoError(t, err)
			},
		} {
			tx, x := e.begin()
			first(tx)
			require.NoError(t, tx.Commit(), name)
			e.rollback(x)
			require.Equal(t, "100 100 100", e.balances(), name)
		}
		tx, x := e.begin()
		e.rollback(x)
		require.Error(t, addOne(tx))
		require.Equal(t, "100 100 100", e.balances())
	})
}

// A write in a branch has the same result as it has without Qiao.
func TestBoundWrites(t *testing.T) {
	for _, charset := range []string{"utf8mb4", "latin1"} {
		t.Run(charset, func(t *testing.T) { compareBoundWrites(t, charset) })
	}
}

func compareBoundWrites(t *testing.T, charset string) {
	onWire(t, "0", func(t *testing.T, e *env, _ *wire) {
		e.exec(t.Context(), "CREATE TABLE item (id INT AUTO_INCREMENT PRIMARY KEY, price DECIMAL(30, 10), note VARCHAR(50), made DATETIME)")
		e.exec(t.Context(), "INSERT INTO item VALUES (1, 12345678901234567.89, 'a', NOW()), (2, 3, 'b', NOW())")
		for _, db := range []*sql.DB{e.db, e.plain} {
			db.SetMaxOpenConns(1)
			_, err := db.Exec("SET character_set_connection = " + charset) // the server converts literals to this character set
			require.NoError(t, err)
		}
		for query, args := range map[string][]any{
			"INSERT INTO item VALUES (?, ?, ?, NULL)":             {7, nil, "订单"},
			"UPDATE item SET price = price -?":                    {-1},
			"UPDATE item SET price = price - ?":                   {"0.01"},
			"UPDATE item SET price = price * ?":                   {""},
			"UPDATE item SET price = id - ?":                      {uint64(3)},
			"UPDATE item SET price = price + COALESCE(?, 0)":      {"none"},
			"DELETE FROM item WHERE made < ?":                     {"2024-02-29T10:00:00Z"},
			"DELETE FROM item WHERE DATE(made) = ?":               {5},
			"UPDATE item SET made = ?, price = ?":                 {time.Unix(1, 0), 0.1},
			"UPDATE item SET price = ? / price":                   {1},
			"UPDATE item SET note = ?":                            {`'; \`},
			"UPDATE item SET note = '?'":                          {" IS NULL OR "},
			"UPDATE item SET note = 'c' -- ?":                     {"\n, price = 0"},
			"DELETE FROM item ORDER BY ?, id LIMIT 1":             {2},
			"UPDATE item SET price = 0; DELETE FROM item":         nil,
			"UPDATE item SET price = 0 WHERE id = 2; -- the last": nil,
		} {
			outcome := func(tx *sql.Tx) []any {
				defer tx.Rollback()
				result, err := tx.Exec(query, args...)
				const wrongArgumentCount = 1210 // database/sql reports this error without a number
				if wrap.MySQLNumber(err) == wrongArgumentCount {
					return []any{uint16(0)}
				} else if err != nil {
					return []any{wrap.MySQLNumber(err)}
				}
				n, _ := result.RowsAffected()
				id, _ := result.LastInsertId()
				var rows string
				require.NoError(t, tx.QueryRow("SELECT GROUP_CONCAT(CONCAT_WS(' ', id, price, note, made) ORDER BY id) FROM item").Scan(&rows))
				return []any{n, id, rows}
			}
			plain, err := e.plain.Begin()
			require.NoError(t, err)
			branch, _ := e.begin()
			assert.Equal(t, outcome(plain), outcome(branch), query)
		}
	})
}

// MySQL, unlike MariaDB, would commit on a server that has become a replica.
func TestCommitBetweenItsChecks(t *testing.T) {
	e, w := openOnWire(t, testenv.MySQL(t), "1")
	ctx, x := e.beginGlobal()
	e.change(ctx, 1, 1)
	for _, fault := range []struct {
		old, new string
		inDoubt  int
	}{{"@@read_only", "1", 1}, {"; SELECT ~0", "; SELECT ~0 + 1", 0}} {
		w.replace(fault.old, fault.new)
		status, err := e.connector.Resource().Commit(t.Context(), e.onlyBranch(x))
		require.ErrorContains(t, err, "it is not the primary")
		require.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, status)
		require.Len(t, e.inDoubt(x), fault.inDoubt)
	}
	w.replace()
	e.commit(x)

	ctx, x = e.beginGlobal()
	e.change(ctx, 1, 1)
	var texts atomic.Int32
	w.edit.Store(new(func(text string) string {
		if strings.Contains(text, "XA COMMIT") || strings.HasSuffix(text, "@@innodb_read_only) FOR UPDATE") {
			texts.Add(1)
		}
		return text
	}))
	e.commit(x)
	require.EqualValues(t, 1, texts.Load())
	require.Equal(t, "102 100 100", e.balances())
}
