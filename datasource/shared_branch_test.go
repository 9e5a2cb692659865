package datasource_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// orderBook is a service with a table of orders under XA.
type orderBook struct {
	*testing.T
	cfg       datasource.Config
	addresses []string
	client    *client.Client
	db        *sql.DB
}

// onOrderBooks runs the cases on each kind of database, with a pool of one connection unless a case changes that. Each
// case starts with order 1 in the state "old".
func onOrderBooks(t *testing.T, cfg datasource.Config, cases map[string]func(*orderBook)) {
	onOrderBooksOf(t, []string{"PostgreSQL", "MariaDB", "MySQL"}, cfg, cases)
}

// onOrderBooksOf is like onOrderBooks, but uses only the named kinds of database.
func onOrderBooksOf(t *testing.T, kinds []string, cfg datasource.Config, cases map[string]func(*orderBook)) {
	databases := map[string]func(testing.TB) string{"PostgreSQL": testenv.PostgreSQL, "MariaDB": testenv.MariaDB, "MySQL": testenv.InstrumentedMySQL}
	parts := map[string]func(*testing.T){}
	for _, name := range kinds {
		parts[name] = func(t *testing.T) {
			b := &orderBook{T: t, cfg: cfg, addresses: []string{servertest.Start(t)}}
			b.client = b.connect()
			b.cfg.Driver, b.cfg.DSN = "mysql", databases[name](t)
			if name == "PostgreSQL" {
				b.cfg.Driver = "pgx"
			}
			prepared(t, b.cfg.Driver, b.cfg.DSN)
			b.open()
			local := datasource.AllowLocal(t.Context())
			b.exec(local, "CREATE TABLE orders (id INT PRIMARY KEY, state VARCHAR(20), n INT DEFAULT 0)")
			for name, test := range cases {
				t.Run(name, func(t *testing.T) {
					b.T = t
					b.db.SetMaxOpenConns(1)
					b.exec(local, "DELETE FROM orders")
					b.exec(local, "INSERT INTO orders VALUES (1, 'old', 0)")
					test(b)
				})
			}
		}
	}
	testenv.Together(t, parts)
}

func (b *orderBook) connect() *client.Client {
	c, err := client.Open(b.Context(), client.Config{Addresses: b.addresses, ApplicationID: "orders"})
	require.NoError(b, err)
	b.Cleanup(func() { assert.NoError(b, c.Close(context.Background())) })
	return c
}

func (b *orderBook) open() {
	db, err := datasource.Open(b.Context(), b.client.RM(), b.cfg)
	require.NoError(b, err)
	b.Cleanup(func() { assert.NoError(b, db.Close()) })
	b.db = db
}

func (b *orderBook) isPostgreSQL() bool { return b.cfg.Driver == "pgx" }

// sql converts the placeholders "?" for the database.
func (b *orderBook) sql(query string) string {
	for i := 1; b.isPostgreSQL() && strings.Contains(query, "?"); i++ {
		query = strings.Replace(query, "?", "$"+strconv.Itoa(i), 1)
	}
	return query
}

func (b *orderBook) exec(ctx context.Context, query string, args ...any) {
	b.Helper()
	_, err := b.db.ExecContext(ctx, b.sql(query), args...)
	assert.NoError(b, err, query)
}

func (b *orderBook) insert(ctx context.Context, id int) {
	b.Helper()
	b.exec(ctx, "INSERT INTO orders (id, state) VALUES (?, 'new')", id)
}

// states returns the orders' states in the order of their ids.
func (b *orderBook) states(ctx context.Context) string {
	b.Helper()
	rows, err := b.db.QueryContext(ctx, "SELECT state FROM orders ORDER BY id")
	require.NoError(b, err)
	var states []string
	for rows.Next() {
		var state string
		require.NoError(b, rows.Scan(&state))
		states = append(states, state)
	}
	require.NoError(b, rows.Err())
	return strings.Join(states, " ")
}

// run runs a global transaction, and waits for its phase two.
func (b *orderBook) run(fn func(context.Context) error) error {
	var x string
	err := b.client.TM().Run(b.Context(), tm.Options{}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		return fn(ctx)
	})
	_, waitErr := b.client.TM().Wait(b.Context(), x)
	assert.NoError(b, waitErr)
	return err
}

// commits runs a global transaction that must commit and leave the given states.
func (b *orderBook) commits(states string, fn func(context.Context)) {
	b.Helper()
	require.NoError(b, b.run(func(ctx context.Context) error { fn(ctx); return nil }))
	assert.Equal(b, states, b.states(b.Context()))
}

// inTx runs one statement in a local transaction, which it leaves open.
func (b *orderBook) inTx(ctx context.Context, opts *sql.TxOptions, query string) *sql.Tx {
	b.Helper()
	tx, err := b.db.BeginTx(ctx, opts)
	require.NoError(b, err)
	_, err = tx.Exec(query)
	require.NoError(b, err)
	return tx
}

const (
	insertSeven = "INSERT INTO orders (id, state) VALUES (7, 'new')"
	paySeven    = "UPDATE orders SET state = 'paid' WHERE id = 7"
)

func TestUnderXAAFunctionSeesItsOwnWrites(t *testing.T) {
	onOrderBooks(t, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){
		"statements": func(b *orderBook) {
			b.commits("old paid", func(ctx context.Context) {
				b.insert(ctx, 7)
				b.exec(xid.NewContext(b.Context(), xid.FromContext(ctx)), paySeven)
				assert.Equal(b, "old paid", b.states(ctx))
				assert.Equal(b, "old", b.states(b.Context()), "outside of the transaction")
			})
		},
		"rollback": func(b *orderBook) {
			require.ErrorIs(b, b.run(func(ctx context.Context) error { b.insert(ctx, 7); return assert.AnError }), assert.AnError)
			b.commits("old new", func(ctx context.Context) { b.insert(ctx, 7) })
		},
		"open rows and prepared statements": func(b *orderBook) {
			b.db.SetMaxOpenConns(2)
			pay, err := b.db.PrepareContext(b.Context(), b.sql("UPDATE orders SET state = 'paid' WHERE id = ?"))
			require.NoError(b, err)
			defer pay.Close()
			for _, states := range []string{"paid paid", "paid paid paid"} {
				b.commits(states, func(ctx context.Context) {
					b.insert(ctx, len(states))
					rows, err := b.db.QueryContext(ctx, "SELECT id FROM orders")
					require.NoError(b, err)
					for rows.Next() {
						var id int
						require.NoError(b, rows.Scan(&id))
						_, err := pay.ExecContext(ctx, id)
						require.NoError(b, err)
					}
				})
			}
		},
		"local transactions": func(b *orderBook) {
			b.commits("old paid", func(ctx context.Context) {
				require.NoError(b, b.inTx(ctx, nil, "DELETE FROM orders").Rollback())
				require.NoError(b, b.inTx(ctx, nil, insertSeven).Commit())
				require.NoError(b, b.inTx(ctx, nil, "DELETE FROM orders").Rollback())
				require.NoError(b, b.inTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted}, paySeven).Commit())
				reading := b.inTx(ctx, &sql.TxOptions{ReadOnly: true}, "SELECT 1")
				require.NoError(b, reading.QueryRow("SELECT id FROM orders WHERE state = 'paid'").Scan(new(int)))
				_, err := reading.Exec("DELETE FROM orders")
				require.Error(b, err)
				require.NoError(b, reading.Commit())
				b.inTx(ctx, nil, "SELECT 1") // It stays open.
			})
		},
		"a statement beside an open local transaction": func(b *orderBook) {
			b.db.SetMaxOpenConns(2)
			b.commits("old new new", func(ctx context.Context) {
				b.insert(ctx, 5)
				tx := b.inTx(ctx, nil, insertSeven)
				b.insert(ctx, 8)
				require.NoError(b, tx.Rollback())
			})
		},
		"a stricter isolation level": func(b *orderBook) {
			b.commits("old new paid", func(ctx context.Context) {
				b.insert(ctx, 5)
				require.NoError(b, b.inTx(ctx, &sql.TxOptions{Isolation: sql.LevelSerializable}, insertSeven).Commit())
				b.exec(ctx, paySeven)
			})
		},
		"handled errors": func(b *orderBook) {
			b.commits("old paid", func(ctx context.Context) {
				b.insert(ctx, 7)
				for _, failing := range []string{insertSeven, "SELECT missing FROM orders"} {
					_, err := b.db.ExecContext(ctx, failing)
					require.Error(b, err)
					tx := b.inTx(ctx, nil, "SELECT 1")
					_, err = tx.Exec(failing)
					require.Error(b, err)
					assert.Equal(b, b.isPostgreSQL(), tx.Commit() != nil)
				}
				b.exec(ctx, paySeven)
			})
		},
		"a cancelled statement": func(b *orderBook) {
			b.db.SetMaxOpenConns(2)
			blocker := b.inTx(datasource.AllowLocal(b.Context()), nil, "UPDATE orders SET n = 1 WHERE id = 1")
			defer blocker.Rollback()
			b.commits("old paid", func(ctx context.Context) {
				b.insert(ctx, 7)
				short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
				defer cancel()
				_, err := b.db.ExecContext(short, "DELETE FROM orders WHERE id = 1")
				require.ErrorIs(b, err, context.DeadlineExceeded)
				b.exec(ctx, paySeven)
			})
		},
		"goroutines": func(b *orderBook) {
			b.db.SetMaxOpenConns(3)
			b.commits("old", func(ctx context.Context) {
				for range 4 {
					require.NoError(b, tm.Go(ctx, func(ctx context.Context) error {
						b.exec(ctx, "UPDATE orders SET n = n + 1 WHERE id = 1")
						return errors.Join(b.inTx(ctx, nil, "UPDATE orders SET n = n + 10 WHERE id = 1").Commit(),
							b.inTx(ctx, nil, "UPDATE orders SET n = n + 100 WHERE id = 1").Rollback())
					}))
				}
			})
			assert.NoError(b, b.db.QueryRow("SELECT id FROM orders WHERE n = 44").Scan(new(int)))
		},
		"more transactions than connections": func(b *orderBook) {
			var running, inserted sync.WaitGroup
			inserted.Add(4)
			for id := 2; id < 6; id++ {
				running.Go(func() {
					assert.NoError(b, b.run(func(ctx context.Context) error {
						b.insert(ctx, id)
						inserted.Done()
						inserted.Wait()
						b.exec(ctx, "UPDATE orders SET state = 'paid' WHERE id = ?", id)
						return nil
					}))
				})
			}
			running.Wait()
			assert.Equal(b, "old paid paid paid paid", b.states(b.Context()))
		},
		"a sql.Conn keeps its session": func(b *orderBook) {
			b.db.SetMaxOpenConns(2)
			conn, err := b.db.Conn(b.Context())
			require.NoError(b, err)
			defer conn.Close()
			set, get := "SET @state = 'mine'", "@state"
			if b.isPostgreSQL() {
				set, get = "SET app.state = 'mine'", "current_setting('app.state')"
			}
			_, err = conn.ExecContext(b.Context(), set)
			require.NoError(b, err)
			b.commits("old new mine", func(ctx context.Context) {
				b.insert(ctx, 5)
				_, err := conn.ExecContext(ctx, "INSERT INTO orders (id, state) VALUES (7, "+get+")")
				require.NoError(b, err)
			})
		},
		"one session serves successive functions": func(b *orderBook) {
			sessions := map[string]bool{}
			for range 6 {
				b.commits("old", func(ctx context.Context) {
					b.exec(ctx, "UPDATE orders SET n = n + 1 WHERE id = 1")
					sessions[b.sessionOf(ctx)] = true
				})
			}
			assert.Len(b, sessions, 1)
		},
		"a deadlock in the database": func(b *orderBook) {
			b.db.SetMaxOpenConns(2)
			b.insert(datasource.AllowLocal(b.Context()), 2)
			var running, locked sync.WaitGroup
			var committed atomic.Int32
			locked.Add(2)
			for id := range 2 {
				running.Go(func() {
					err := b.run(func(ctx context.Context) error {
						b.exec(ctx, "UPDATE orders SET n = n + 1 WHERE id = ?", 1+id)
						locked.Done()
						locked.Wait()
						_, err := b.db.ExecContext(ctx, b.sql("UPDATE orders SET n = n + 1 WHERE id = ?"), 2-id)
						if b.isPostgreSQL() {
							return err
						}
						return nil // MySQL has rolled back the first statement too, so the function must fail anyway.
					})
					if err == nil {
						committed.Add(1)
					}
				})
			}
			running.Wait()
			assert.EqualValues(b, 1, committed.Load())
			var sum int
			require.NoError(b, b.db.QueryRow("SELECT SUM(n) FROM orders").Scan(&sum))
			assert.Equal(b, 2, sum)
		},
		"a lost session": func(b *orderBook) {
			require.Error(b, b.run(func(ctx context.Context) error {
				b.insert(ctx, 7)
				b.killSession(ctx)
				return nil
			}))
			assert.Equal(b, "old", b.states(b.Context()))
		},
		"a handler": func(b *orderBook) {
			call := serve(b.T, func(ctx context.Context) int {
				b.insert(ctx, 7)
				b.exec(ctx, paySeven)
				return http.StatusOK
			})
			b.commits("old paid", func(ctx context.Context) { call(ctx) })
		},
		"a handler whose Run fails": func(b *orderBook) {
			for query, want := range map[string]error{paySeven: tm.ErrHiddenError, "DELETE FROM orders WHERE id = 8": nil} {
				call := serve(b.T, func(ctx context.Context) int {
					b.exec(ctx, "DELETE FROM orders WHERE id = 7")
					b.insert(ctx, 7)
					_ = b.client.TM().Run(ctx, tm.Options{}, func(ctx context.Context) error { b.exec(ctx, query); return assert.AnError })
					return http.StatusOK
				})
				assert.ErrorIs(b, b.run(func(ctx context.Context) error { call(ctx); return nil }), want)
			}
		},
		"a handler whose prepare fails": func(b *orderBook) {
			call := serve(b.T, func(ctx context.Context) int {
				b.insert(ctx, 7)
				b.killSession(ctx)
				return http.StatusOK
			})
			b.commits("old", func(ctx context.Context) { assert.Equal(b, http.StatusInternalServerError, call(ctx)) })
		},
		"a handler that replies early": func(b *orderBook) {
			committed := make(chan struct{})
			server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				b.insert(r.Context(), 7)
				w.Header().Set("Content-Type", "text/event-stream")
				assert.NoError(b, http.NewResponseController(w).Flush())
				<-committed
			}), qiaohttp.Config{}))
			defer server.Close()
			defer close(committed)
			b.commits("old new", func(ctx context.Context) {
				request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
				require.NoError(b, err)
				reply, err := (&qiaohttp.Transport{Base: server.Client().Transport}).RoundTrip(request)
				require.NoError(b, err)
				require.NoError(b, reply.Body.Close())
			})
		},
	})
}

// sessionOf returns the number of the session on which a query with ctx runs.
func (b *orderBook) sessionOf(ctx context.Context) (id string) {
	query := "SELECT CONNECTION_ID()"
	if b.isPostgreSQL() {
		query = "SELECT pg_backend_pid()"
	}
	assert.NoError(b, b.db.QueryRowContext(ctx, query).Scan(&id))
	return id
}

// killSession ends the session of the branch of ctx from another connection.
func (b *orderBook) killSession(ctx context.Context) {
	kill := "KILL " + b.sessionOf(ctx)
	if b.isPostgreSQL() {
		kill = "SELECT pg_terminate_backend(" + b.sessionOf(ctx) + ", 60000)"
	}
	b.exec(datasource.AllowLocal(b.Context()), kill)
}

func TestBranchTimeoutDoesNotLimitAFunction(t *testing.T) {
	const limit = time.Second
	onOrderBooks(t, datasource.Config{Mode: datasource.XA, BranchTimeout: limit}, map[string]func(*orderBook){"slow": func(b *orderBook) {
		b.commits("old paid", func(ctx context.Context) {
			b.insert(ctx, 7)
			time.Sleep(limit) // The branch must become older than the limit.
			b.exec(ctx, paySeven)
		})
	}})
}

func TestWithXASeesItsOwnWrites(t *testing.T) {
	onOrderBooks(t, datasource.Config{AlsoXA: true}, map[string]func(*orderBook){"statements": func(b *orderBook) {
		b.commits("old paid", func(ctx context.Context) {
			b.insert(datasource.WithXA(ctx), 7)
			require.NoError(b, b.inTx(datasource.WithXA(ctx), nil, paySeven).Commit())
			assert.Equal(b, "old paid", b.states(datasource.WithXA(ctx)))
		})
	}})
}

// The first statement runs in the caller or in an earlier call, and the second in a call to a service on the same database.
func TestUnderXAACallDoesNotMissEarlierWrites(t *testing.T) {
	const (
		payOne = "UPDATE orders SET state = 'paid', n = n + 1 WHERE id = 1"
		join   = "SELECT a.n FROM orders a JOIN items i ON i.order_id = a.id WHERE i.name = "
	)
	onOrderBooks(t, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){"calls": func(b *orderBook) {
		local := datasource.AllowLocal(b.Context())
		b.insert(local, 2)
		b.exec(local, "CREATE TABLE items (id SERIAL PRIMARY KEY, order_id INT, name VARCHAR(20))")
		b.exec(local, "INSERT INTO items (order_id, name) VALUES (1, 'hat'), (2, 'lamp')")
		callee := *b
		callee.client = b.connect()
		callee.open()
		callWith := func(ctx context.Context, query string, args []any) (err error) {
			serve(b.T, func(ctx context.Context) int {
				var rows *sql.Rows
				rows, err = callee.db.QueryContext(ctx, b.sql(query), args...)
				if err == nil {
					_, err = wrap.ScanAll(rows)
				}
				return http.StatusOK
			})(ctx)
			return err
		}
		upsert := "INSERT INTO orders (id, state) VALUES (7, 'new') ON DUPLICATE KEY UPDATE n = n + 1"
		if b.isPostgreSQL() {
			upsert = "INSERT INTO orders (id, state) VALUES (7, 'new') ON CONFLICT (id) DO UPDATE SET n = orders.n + 1"
		}
		for i, c := range []struct {
			first, second string
			args          []any
			refused       bool
		}{
			{insertSeven, "UPDATE orders SET state = 'paid' WHERE id = ?", []any{7}, true},
			{insertSeven, "SELECT COUNT(*) FROM orders", nil, true},
			{insertSeven, "SELECT id FROM orders WHERE id > ?", []any{5}, true},
			{insertSeven, "SELECT id FROM orders WHERE id < ?", []any{5}, false},
			{insertSeven, "SELECT * FROM orders WHERE id = ?", []any{8}, false},
			{insertSeven, "INSERT INTO orders (id, state) VALUES (?, 'new')", []any{8}, false},
			{upsert, "SELECT * FROM orders WHERE id = ?", []any{7}, true},
			{upsert, "SELECT * FROM orders WHERE id = ? ORDER BY orders.id LIMIT 1", []any{2}, false},
			{upsert, strings.Replace(upsert, "7", "?", 1), []any{8}, false},
			{"INSERT INTO orders (id, state) VALUES (7, 'a'), (8, 'b')", "SELECT n FROM orders WHERE state = ? AND n IS NULL", []any{"c"}, false},
			{payOne, "SELECT n FROM orders WHERE id = ? FOR UPDATE", []any{2}, false},
			{payOne, "INSERT INTO items (order_id) SELECT id FROM orders WHERE id = ?", []any{2}, false},
			{payOne, "UPDATE orders SET n = ? WHERE id BETWEEN ? AND ?", []any{5, 2, 2}, false},
			{payOne, "SELECT * FROM orders WHERE id = 1", nil, true},
			{payOne, "SELECT id FROM orders WHERE state = ?", []any{"paid"}, true},
			{payOne, "SELECT id FROM orders WHERE id = 1", nil, false},
			{payOne, "UPDATE orders SET n = n + 1 WHERE id = ? AND n >= 0", []any{2}, false},
			{payOne, join + "?", []any{"hat"}, true},
			{payOne, join + "?", []any{"lamp"}, false},
			{"DELETE FROM orders WHERE id = 1", "SELECT state FROM orders WHERE id IN (1, 2)", nil, true},
			{"INSERT INTO items (order_id, name) VALUES (1, 'pen')", "UPDATE items SET name = 'cap' WHERE id = 1", nil, false},
			{"INSERT INTO items (order_id, name) VALUES (1, 'pen')", "SELECT id FROM items WHERE order_id = 1", nil, true},
		} {
			require.ErrorIs(b, b.run(func(ctx context.Context) error {
				if i%2 == 0 {
					b.exec(ctx, c.first)
				} else {
					assert.NoError(b, callWith(ctx, c.first, nil))
				}
				err := callWith(ctx, c.second, c.args)
				if !c.refused {
					assert.NoError(b, err, "%s; %s", c.first, c.second)
				} else if assert.ErrorIs(b, err, xa.ErrSelfDeadlock, "%s; %s", c.first, c.second) {
					assert.ErrorContains(b, err, "if a call was repeated")
					assert.NotContains(b, err.Error(), "could not be compared")
				}
				return assert.AnError
			}), assert.AnError)
		}
		require.ErrorIs(b, b.run(func(ctx context.Context) error {
			const insert = "INSERT INTO items (order_id) VALUES (?)"
			var id int64
			if b.isPostgreSQL() {
				require.NoError(b, b.db.QueryRowContext(ctx, b.sql(insert)+" RETURNING id", new(1)).Scan(&id))
			} else {
				result, err := b.db.ExecContext(ctx, insert, 1)
				require.NoError(b, err)
				id, _ = result.LastInsertId()
			}
			b.exec(ctx, "UPDATE orders SET state = ? WHERE id = ?", "paid", 1)
			assert.NoError(b, callWith(ctx, "SELECT * FROM orders WHERE state = ? AND id > ?", []any{"new", 0}))
			assert.NoError(b, callWith(ctx, "SELECT * FROM items WHERE id = ?", []any{id + 1}))
			return callWith(ctx, "SELECT * FROM items WHERE id = ?", []any{id})
		}), xa.ErrSelfDeadlock, "a generated key")
		require.ErrorIs(b, b.run(func(ctx context.Context) error {
			tx := b.inTx(ctx, nil, insertSeven)
			for _, query := range []string{"SAVEPOINT s", "ROLLBACK TO SAVEPOINT s /* retry */"} {
				_, err := tx.Exec(query)
				require.NoError(b, err)
			}
			require.NoError(b, tx.Commit())
			return callWith(ctx, "SELECT * FROM orders WHERE id = 7", nil)
		}), xa.ErrSelfDeadlock, "a write before a savepoint")
	}})
}

// The callee has another name for the database, so only the database can tell that it waits for its caller.
func TestUnderXAACalleeDoesNotWaitForItsCaller(t *testing.T) {
	const increment = "UPDATE orders SET n = n + 1 WHERE id = 1"
	onOrderBooks(t, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){"one row": func(b *orderBook) {
		callee := *b
		callee.cfg.ResourceID = "another name"
		callee.open()
		call := serve(b.T, func(ctx context.Context) int {
			_, err := callee.db.ExecContext(ctx, increment)
			assert.ErrorIs(b, err, xa.ErrSelfDeadlock)
			return http.StatusConflict
		})
		b.commits("old", func(ctx context.Context) {
			b.exec(ctx, increment)
			call(ctx)
		})
	}})
}

func TestUnderXAAWriteThroughAViewIsAnOrphanOfAFailedCall(t *testing.T) {
	onOrderBooks(t, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){"views": func(b *orderBook) {
		body := "DETERMINISTIC BEGIN UPDATE orders SET state = 'paid'; RETURN 1; END"
		if b.isPostgreSQL() {
			body = "LANGUAGE sql AS $$UPDATE orders SET state = 'paid' RETURNING 1$$"
		}
		local := datasource.AllowLocal(b.Context())
		b.exec(local, "CREATE FUNCTION pay() RETURNS INT "+body)
		b.exec(local, "CREATE VIEW paying AS SELECT pay() AS n")
		b.exec(local, "CREATE VIEW listing AS SELECT n FROM orders")
		for query, want := range map[string]error{
			"SELECT n FROM paying": tm.ErrMismatch, "SELECT n FROM listing": nil, "SELECT n FROM orders FOR UPDATE": nil,
		} {
			call := serve(b.T, func(ctx context.Context) int {
				assert.NoError(b, b.inTx(ctx, nil, query).Commit())
				return http.StatusConflict
			})
			assert.ErrorIs(b, b.run(func(ctx context.Context) error { call(ctx); return nil }), want, query)
			assert.Equal(b, "old", b.states(b.Context()))
		}
	}})
}
