package isolation

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const loadAccount = "SELECT n FROM account WHERE id = 3"

func (b *bank) repeatably(t *testing.T, retries int, fn func(context.Context) error) error {
	return b.tm.Run(t.Context(), tm.Options{RepeatableRead: true, Retries: retries, Timeout: patience}, fn)
}

func bankOnSQLite(t *testing.T) *bank {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	b.useDefaults(t)
	return b
}

func TestRepeatableReadGivesThePlainResult(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useDefaults(t)
		b.createFunctions(t)
		check := func(text string, args []any) {
			want := resultOf(b.plain.QueryContext(t.Context(), text, args...))
			assert.NoError(t, b.repeatably(t, 0, func(ctx context.Context) error {
				for way, query := range b.writableWays(t, text, args...) {
					assert.Equal(t, want, query(ctx), "%s: %s", way, text)
				}
				return nil
			}), text)
		}
		for _, q := range queries {
			if (q.drivers == "" || strings.Contains(q.drivers, b.driver)) && !strings.Contains(q.text, " FOR ") && !strings.HasPrefix(q.text, "SET ") {
				check(b.withArguments(q.text))
			}
		}
		run(t.Context(), t, b.plain, "CREATE TABLE entry (id INT PRIMARY KEY)")
		run(t.Context(), t, b.plain, "INSERT INTO entry SELECT a.id + 5 * b.id + 25 * c.id + 125 * d.id FROM account a, account b, account c, account d")
		for _, list := range []string{"id", "count(*)", "sum(id)"} {
			check("SELECT "+list+" FROM entry", nil)
			check("SELECT "+list+" FROM entry WHERE id > 0", nil)
		}
		check("SELECT id, '"+strings.Repeat("x", 8000)+"' FROM entry", nil) // large enough to stream
		assert.Empty(t, w.take())
	})
}

// The query's local transaction has SQLite's write lock, so it would have to restart for any wait.
func TestARepeatableSearchIgnoresAnUnrelatedWriter(t *testing.T) {
	b := bankOnSQLite(t)
	defer b.hold(t, updateAccount).Rollback(t.Context())
	assert.NoError(t, b.repeatably(t, 0, func(ctx context.Context) error { return inLocalTx("SELECT n FROM account WHERE owner = 1")(ctx, b.db) }))
}

func TestRepeatableReadNeverReturnsInconsistentValues(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		for way, query := range b.allWays(t, "SELECT n FROM account WHERE id = 2") {
			assert.ErrorIs(t, b.repeatably(t, 0, func(ctx context.Context) error {
				run(ctx, t, b.db, loadAccount)
				b.commit(t, "UPDATE account SET n = n + 1 WHERE id IN (2, 3)")
				assert.Contains(t, query(ctx), "row account:3", way)
				return nil
			}), tm.ErrLockConflict)
		}

		assert.NoError(t, b.repeatably(t, 0, func(ctx context.Context) error {
			snapshot := b.snapshot(ctx, t, true)
			defer snapshot.Rollback()
			b.commit(t, updateAccount)
			assert.Regexp(t, "^7$|its snapshot has values", resultOf(snapshot.QueryContext(ctx, loadAccount)))
			return nil
		}))
	})
}

func TestRepeatableReadNoticesOnlyRelevantWriters(t *testing.T) {
	b := bankOnSQLite(t)
	b.use(t, datasource.Config{Counters: "account.n"})
	const debit = "UPDATE account SET n = n - 1 WHERE id = 3"
	twin := openBank(t, testDatabase{"twin", "sqlite", testenv.SQLite(t)}, b.nodes[0])
	for name, c := range map[string]struct {
		query string
		write func(ctx context.Context) error
		want  error
	}{
		"a debit of a counter that was read": {loadAccount, func(context.Context) error { return b.hold(t, debit).Commit(t.Context()) }, tm.ErrLockConflict},
		"a debit of another column":          {"SELECT code FROM account WHERE id = 3", func(context.Context) error { return b.hold(t, debit).Commit(t.Context()) }, nil},
		"a rollback":                         {loadAccount, func(context.Context) error { return b.hold(t, updateAccount).Rollback(t.Context()) }, nil},
		"another database":                   {loadAccount, func(context.Context) error { return twin.hold(t, updateAccount).Commit(t.Context()) }, nil},
		"its own write":                      {loadAccount, func(ctx context.Context) error { return inAutocommit(debit+";"+loadAccount+";"+debit)(ctx, b.db) }, nil},
		"WithGlobalLocks": {loadAccount, func(context.Context) error {
			return inAutocommit(updateAccount)(datasource.WithGlobalLocks(datasource.AllowLocal(t.Context())), b.usual)
		}, tm.ErrLockConflict},
		"a debit under WithGlobalLocks": {loadAccount, func(context.Context) error {
			return inAutocommit(debit)(datasource.WithGlobalLocks(datasource.AllowLocal(t.Context())), b.usual)
		}, tm.ErrLockConflict},
		"a program without Qiao": {loadAccount, func(ctx context.Context) error {
			run(t.Context(), t, b.plain, debit)
			return inAutocommit(debit)(ctx, b.db)
		}, tm.ErrLockConflict},
		"an inner transaction": {loadAccount, func(ctx context.Context) error {
			return b.tm.Run(ctx, tm.Options{Propagation: tm.RequiresNew}, func(ctx context.Context) error { return inAutocommit(debit)(ctx, b.db) })
		}, tm.ErrCannotValidate},
	} {
		assert.ErrorIs(t, b.repeatably(t, 0, func(ctx context.Context) error {
			run(ctx, t, b.db, fmt.Sprintf("%s AND id IN (SELECT 3 AS %q)", c.query, name)) // a new text, which gets no queue
			return c.write(ctx)
		}), c.want, name)
	}
}

func TestOnlyOneOfTwoSkewedTransactionsCommits(t *testing.T) {
	b := bankOnSQLite(t)
	for range 20 {
		var read, written, done sync.WaitGroup
		read.Add(2)
		written.Add(2)
		var results [2]error
		for i := range results {
			done.Go(func() {
				results[i] = b.repeatably(t, 0, func(ctx context.Context) error {
					assert.NoError(t, inAutocommit(fmt.Sprint("SELECT n FROM account WHERE id = ", 1+i))(ctx, b.db))
					read.Done()
					read.Wait()
					assert.NoError(t, inAutocommit(fmt.Sprint("UPDATE account SET n = n - 1 WHERE id = ", 2-i))(ctx, b.db))
					written.Done()
					written.Wait()
					return nil
				})
			})
		}
		done.Wait()
		assert.NotEqual(t, results[0] == nil, results[1] == nil, results)
	}
}

func TestARepeatableAuditOfBusyRowsDoesNotStarve(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.use(t, datasource.Config{BusyWait: patience})
		defer b.keepWriting(t, func(int64) string {
			return "UPDATE account SET n = n - 1 WHERE id = 1;UPDATE account SET n = n + 1 WHERE id = 3"
		})()
		for range 5 {
			assert.NoError(t, b.repeatably(t, 3, func(ctx context.Context) error {
				var sums [2]int
				for i := range sums {
					if err := b.db.QueryRowContext(ctx, fmt.Sprint("SELECT sum(n) FROM account WHERE owner = ", i+1)).Scan(&sums[i]); err != nil {
						return err
					}
				}
				assert.Equal(t, 600, sums[0]+sums[1])
				return nil
			}))
		}
	})
}

func TestRepeatableReadIsNeverWeakened(t *testing.T) {
	b := bankOnSQLite(t)
	query := func(ctx context.Context) error { return inAutocommit(loadAccount)(ctx, b.db) }
	serve := func(h http.Handler) func(context.Context) error {
		server := httptest.NewServer(h)
		t.Cleanup(server.Close)
		return func(ctx context.Context) error {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL, nil)
			require.NoError(t, err)
			if response, err := (&qiaohttp.Transport{Base: server.Client().Transport}).RoundTrip(request); err == nil {
				assert.NoError(t, response.Body.Close())
			}
			return nil // The commit must fail even if the application ignores the error.
		}
	}
	current := qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Padding", strings.Repeat("x", 3900)) // leaves little room for the receipt
		_ = query(r.Context())
	}), qiaohttp.Config{})
	callCurrent := serve(current)
	callUnaware := serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set(carry.KeyCall, strings.Replace(r.Header.Get(carry.KeyCall), ";repeatable=1", "", 1))
		current.ServeHTTP(w, r)
	}))
	callPlain := serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	callStarter := serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(carry.KeyReceipt, fmt.Sprint(xid.ID(r.Header.Get(xid.Key))))
	}))

	assert.NoError(t, b.repeatably(t, 0, callCurrent))
	assert.NoError(t, b.repeatably(t, 0, func(ctx context.Context) error {
		run(t.Context(), t, b.db, "SELECT name FROM owner") // It may fill a cache of settings.
		return inAutocommit("UPDATE account SET n = n + 1 WHERE id = 3")(ctx, b.db)
	}))
	assert.NoError(t, b.repeatably(t, 0, func(ctx context.Context) error { return callPlain(datasource.AllowDirty(ctx)) }))
	assert.ErrorIs(t, b.repeatably(t, 0, func(ctx context.Context) error {
		defer b.commit(t, updateAccount)
		return callCurrent(ctx)
	}), tm.ErrLockConflict)

	for name, fn := range map[string]func(context.Context) error{
		"no middleware":                     callPlain,
		"a receipt without the note":        callStarter,
		"a service that ignores the option": func(ctx context.Context) error { return callUnaware(datasource.AllowDirty(ctx)) },
		"without CommittedReads":            func(ctx context.Context) error { return inAutocommit(loadAccount)(ctx, b.unprotected(t)) },
		"an answer of 404":                  serve(http.NotFoundHandler()),
		"a load without the context": func(ctx context.Context) error {
			require.NoError(t, query(t.Context()))
			return inAutocommit("UPDATE account SET n = n - 1 WHERE id = 3")(ctx, b.db)
		},
		"no reply": func(ctx context.Context) error {
			carry.Pairs(ctx)
			return nil
		},
	} {
		attempts := 0
		assert.ErrorIs(t, b.repeatably(t, 3, func(ctx context.Context) error {
			attempts++
			return fn(ctx)
		}), tm.ErrCannotValidate, name)
		assert.Equal(t, 1, attempts, name)
	}

	join := func(ctx context.Context) error { return b.tm.Run(ctx, tm.Options{RepeatableRead: true}, query) }
	assert.NoError(t, b.repeatably(t, 0, join))
	assert.ErrorIs(t, b.tm.Run(t.Context(), tm.Options{}, join), tm.ErrCannotValidate)
	assert.ErrorIs(t, b.tm.Run(t.Context(), tm.Options{RepeatableRead: true, Propagation: tm.Supports}, query), tm.ErrCannotValidate)
}

// A query with side effects is kept repeatable by locks, which would not cover its correlated subquery.
func TestRepeatableReadRefusesAnUnlockedSubquery(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	b.useDefaults(t)
	run(t.Context(), t, b.plain, "CREATE SEQUENCE ticket")
	query := inAutocommit("SELECT nextval('ticket') FROM account a WHERE EXISTS (SELECT 1 FROM owner WHERE id = a.id)")
	assert.ErrorIs(t, b.repeatably(t, 0, func(ctx context.Context) error { return query(ctx, b.db) }), tm.ErrCannotValidate)
}

func TestRepeatableReadRefusesQueriesUnderXA(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	b.use(t, datasource.Config{Mode: datasource.XA})
	assert.NoError(t, b.repeatably(t, 0, func(ctx context.Context) error {
		assert.ErrorIs(t, b.db.QueryRowContext(ctx, loadAccount).Scan(new(int)), tm.ErrCannotValidate)
		assert.Equal(t, "300", resultOf(b.db.QueryContext(datasource.AllowDirty(ctx), loadAccount)))
		assert.ErrorIs(t, inAutocommit("INSERT INTO pg_fees SELECT n FROM account")(ctx, b.db), tm.ErrCannotValidate)
		return inAutocommit(updateAccount)(ctx, b.db)
	}))
}

func TestRepeatableReadCoversTheSubqueriesOfWrites(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		assert.ErrorIs(t, b.repeatably(t, 0, func(ctx context.Context) error {
			run(ctx, t, b.db, "UPDATE account SET n = 0 WHERE id = 1 AND NOT EXISTS (SELECT 1 FROM owner WHERE name = 'cho')")
			b.commit(t, "INSERT INTO owner VALUES (3, 'cho')")
			return nil
		}), tm.ErrLockConflict)
	})
}

func TestRepeatableReadAcceptsItsOwnDebitInASnapshot(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	b.use(t, datasource.Config{Counters: "account.n"})
	debitAndRead := inTx(sql.LevelRepeatableRead, "UPDATE account SET n = n - 1 WHERE id = 3", loadAccount)
	assert.NoError(t, b.repeatably(t, 3, func(ctx context.Context) error { return debitAndRead(ctx, b.db) }))
}

func TestRepeatableReadRetriesAnUpdateThatMeetsANewRow(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	b.useDefaults(t)
	// Row 3 begins to match after the first call, as if another session had inserted it just before the UPDATE.
	run(t.Context(), t, b.plain, "CREATE SEQUENCE calls")
	run(t.Context(), t, b.plain, "CREATE FUNCTION late(id INT) RETURNS BOOL LANGUAGE sql AS $$ SELECT id <> 3 OR nextval('calls') > 1 $$")
	update := inLocalTx("INSERT INTO owner VALUES (3, 'cho');UPDATE account SET n = 0 WHERE late(id)")
	assert.NoError(t, b.repeatably(t, 1, func(ctx context.Context) error { return update(datasource.AllowDirty(ctx), b.db) }))
	assert.Equal(t, "0", resultOf(b.plain.Query("SELECT n FROM account WHERE id = 1")))
}
