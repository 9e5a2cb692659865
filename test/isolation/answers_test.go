package isolation

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// These tests are about statements whose result depends on a row that an undecided transaction has changed. The package
// test/schedules runs them in every order. The tests here cover real waits, and the cases that test/schedules leaves
// out.

const (
	takeTea  = "UPDATE item SET sold = 1 WHERE id = 1 AND sold = 0"
	takeRice = "UPDATE item SET sold = 1 WHERE id = 2 AND sold = 0"
)

// pollWatcher wraps a coordinator, and notifies the test when a statement has begun to wait for another transaction's
// decision.
type pollWatcher struct {
	rm.Coordinator
	checks atomic.Int32
	polls  chan string
}

func (w *pollWatcher) Unwrap() rm.Coordinator { return w.Coordinator }

func (w *pollWatcher) CheckDecided(ctx context.Context, x, resource, lockKey string, q ext.CheckDecided) (ext.Decided, error) {
	w.checks.Add(1)
	decided, err := w.Coordinator.(interface {
		CheckDecided(context.Context, string, string, string, ext.CheckDecided) (ext.Decided, error)
	}).CheckDecided(ctx, x, resource, lockKey, q)
	if q.Cursor != 0 {
		w.notify(x)
	}
	return decided, err
}

type readTracker interface {
	TracksReads(context.Context) (bool, error)
	CheckRead(context.Context, string, string, string, ext.CheckDecided, ext.CheckRead) (ext.Decided, ext.ReadChecked, error)
	CheckWrites(context.Context, string, string, ext.CheckWrites) (*ext.StaleWrite, error)
}

func (w *pollWatcher) CheckWrites(ctx context.Context, x, resource string, writes ext.CheckWrites) (*ext.StaleWrite, error) {
	return w.Coordinator.(readTracker).CheckWrites(ctx, x, resource, writes)
}

func (w *pollWatcher) TracksReads(ctx context.Context) (bool, error) {
	return w.Coordinator.(readTracker).TracksReads(ctx)
}

func (w *pollWatcher) CheckRead(ctx context.Context, x, resource, lockKey string, q ext.CheckDecided, read ext.CheckRead) (ext.Decided, ext.ReadChecked, error) {
	decided, checked, err := w.Coordinator.(readTracker).CheckRead(ctx, x, resource, lockKey, q, read)
	if read.Writers != nil && read.Writers.Await != "" {
		w.notify(x)
	}
	return decided, checked, err
}

func (w *pollWatcher) notify(x string) {
	select {
	case w.polls <- x:
	default:
	}
}

// rivals is a test fixture that runs competing global transactions of one service on the shop's database.
type rivals struct {
	*testing.T
	*pollWatcher
	testDatabase
	node      string
	manager   *tm.Manager
	db, plain *sql.DB
}

func openRivals(t *testing.T, p testDatabase, node string, cfg datasource.Config) *rivals {
	openShop(t, p)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{node}, ApplicationID: "shop"})
	require.NoError(t, err)
	r := &rivals{T: t, pollWatcher: &pollWatcher{Coordinator: c.RM(), polls: make(chan string)}, testDatabase: p, node: node, manager: c.TM()}
	r.plain = p.openPlain(t)
	cfg.Driver, cfg.DSN = p.driver, p.dsn
	r.db, err = datasource.Open(t.Context(), r.pollWatcher, cfg)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		assert.NoError(t, errors.Join(c.Close(ctx), r.db.Close()))
	})
	return r
}

func withRivals(t *testing.T, cfg datasource.Config, test func(r *rivals)) {
	for name, open := range map[string]func(testing.TB) string{
		"MariaDB": testenv.MariaDB, "MySQL": testenv.MySQL, "PostgreSQL": testenv.PostgreSQL, "SQLite": testenv.SQLite,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			driver := map[string]string{"MariaDB": "mysql", "MySQL": "mysql", "PostgreSQL": "pgx", "SQLite": "sqlite"}[name]
			test(openRivals(t, testDatabase{name, driver, open(t)}, servertest.Start(t), cfg))
		})
	}
}

// rival is an open global transaction.
type rival struct {
	*tm.Tx
	ctx              context.Context
	r                *rivals
	expectsConflicts bool
}

func (r *rivals) begin() rival {
	tx, err := r.manager.Begin(r.Context(), tm.Options{Timeout: patience})
	require.NoError(r, err)
	r.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return rival{Tx: tx, ctx: xid.NewContext(r.Context(), tx.XID()), r: r}
}

// lockConflict is the result of count for a statement that has failed with a lock conflict.
const lockConflict int64 = -3

// count runs a statement, and returns the number of rows that it changed. It returns -1 for a duplicate key, or
// lockConflict if the rival expects conflicts. After any other error it fails the test and returns -2.
func (v rival) count(statement string, args ...any) int64 {
	if v.r.driver != "pgx" {
		statement = strings.NewReplacer("$1", "?", "$2", "?", "::date", "").Replace(statement)
	}
	if rest, skips := strings.CutSuffix(statement, " ON CONFLICT DO NOTHING"); skips && v.r.driver == "mysql" {
		statement = rest + " ON DUPLICATE KEY UPDATE id = id"
	}
	result, err := v.r.db.ExecContext(v.ctx, statement, args...)
	if sqlerr.Duplicate(err) {
		return -1
	}
	if v.expectsConflicts && errors.Is(err, rm.ErrLockConflict) {
		return lockConflict
	}
	if !assert.NoError(v.r, err, statement) {
		return -2
	}
	n, _ := result.RowsAffected()
	return n
}

// startAndAwaitBlocked starts a statement, and returns as soon as the statement waits for another transaction's decision. The
// channel later receives the number of changed rows.
func (v rival) startAndAwaitBlocked(statement string, args ...any) <-chan int64 {
	count := make(chan int64, 1)
	go func() { count <- v.count(statement, args...) }()
	for {
		select {
		case x := <-v.r.polls:
			if x == xid.FromContext(v.ctx) {
				return count
			}
		case n := <-count:
			require.Fail(v.r, "it has not waited", "%s: %d rows", statement, n)
		}
	}
}

// collectWarnings diverts the warnings of the transaction's statements to a queue, which it returns.
func (v *rival) collectWarnings() *hazard.Queue {
	c := &hazard.Client{Logger: slog.New(slog.DiscardHandler)}
	v.ctx = hazard.NewContext(v.ctx, c)
	return &c.Unsent
}

func (r *rivals) claimBehindTheHolder() {
	for _, c := range []struct {
		statement string
		refused   int64
	}{
		{"INSERT INTO item VALUES (3, 'salt', 9, 0) ON CONFLICT DO NOTHING", 0},
		{"INSERT INTO item VALUES (4, 'oil', 9, 0)", -1},
		{takeTea, 0},
		{"UPDATE item SET sold = 1 WHERE sku = 'rice' AND sold = 0", 0},
		{"DELETE FROM item WHERE sku = 'oil'", 0},
	} {
		attempt := r.begin()
		retry := r.begin()
		third := r.begin()
		require.EqualValues(r, 1, attempt.count(c.statement))
		retried := retry.startAndAwaitBlocked(c.statement)
		require.NoError(r, attempt.Rollback(r.Context()))
		require.EqualValues(r, 1, <-retried, c.statement)
		late := third.startAndAwaitBlocked(c.statement)
		require.NoError(r, retry.Commit(r.Context()))
		require.Equal(r, c.refused, <-late, c.statement)
	}
}

func TestAClaimWaitsForTheHoldersDecision(t *testing.T) {
	withRivals(t, datasource.Config{}, (*rivals).claimBehindTheHolder)
}

func TestAClaimWaitsOnASharedStore(t *testing.T) {
	nodes := startBesideAnOutsider(t)
	for _, node := range nodes { // one of the two nodes stands by
		openRivals(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, node, datasource.Config{}).claimBehindTheHolder()
	}
}

func TestAClaimByADateWaits(t *testing.T) {
	withRivals(t, datasource.Config{}, func(r *rivals) {
		_, err := r.plain.Exec("CREATE TABLE visit (id INT PRIMARY KEY, visitor INT NOT NULL, day DATE NOT NULL, UNIQUE (visitor, day))")
		require.NoError(r, err)
		day := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
		for _, statements := range [][2]string{
			{"INSERT INTO visit VALUES (1, $1, $2)", "INSERT INTO visit VALUES (2, $1, $2::date) ON CONFLICT DO NOTHING"},
			{"DELETE FROM visit WHERE visitor = $1 AND day = $2", "DELETE FROM visit WHERE visitor = $1 AND day = $2::date"},
		} {
			holder, claimant := r.begin(), r.begin()
			require.EqualValues(r, 1, holder.count(statements[0], 7, day))
			claimed := claimant.startAndAwaitBlocked(statements[1], 7, day)
			require.NoError(r, holder.Rollback(r.Context()))
			require.EqualValues(r, 1, <-claimed)
			require.NoError(r, claimant.Commit(r.Context()))
		}
	})
}

func TestEachWayToNameARowWaits(t *testing.T) {
	withRivals(t, datasource.Config{}, func(r *rivals) {
		conditions := []string{"(id, sku) IN ((1, 'tea'), (5, 'salt'))", "(kind, sku) = (7, 'tea')", "(id) IN ((1))"}
		if r.driver == "pgx" {
			conditions = append(conditions, "id = ANY('{1, 5}')", `sku = ANY('{"tea",NULL}'::text[])`, "id = ANY(ARRAY[5, 1])",
				"id = ANY($1)", "id = CAST(1 AS int)", "sku = 'tea'::varchar(9)")
		}
		for _, condition := range conditions {
			var args []any
			if strings.Contains(condition, "$1") {
				args = []any{[]int64{5, 1}}
			}
			holder, claimant := r.begin(), r.begin()
			require.EqualValues(r, 1, holder.count(takeTea))
			claimed := claimant.startAndAwaitBlocked("UPDATE item SET sold = 1 WHERE sold = 0 AND "+condition, args...)
			require.NoError(r, holder.Rollback(r.Context()))
			require.EqualValues(r, 1, <-claimed, condition)
			require.NoError(r, claimant.Rollback(r.Context()))
			_, err := r.manager.Wait(r.Context(), claimant.XID())
			require.NoError(r, err)
		}
	})
}

func TestAMissThroughAViewOrOutsideOfGlobalTransactionsWaits(t *testing.T) {
	withRivals(t, datasource.Config{GlobalLocks: true}, func(r *rivals) {
		_, err := r.plain.Exec("CREATE VIEW offer AS SELECT id AS number, sold FROM item")
		require.NoError(r, err)
		holder := r.begin()
		local := rival{ctx: datasource.AllowLocal(r.Context()), r: r}
		require.EqualValues(r, 1, holder.count(takeTea))
		statement := "UPDATE offer SET sold = 1 WHERE number = 1 AND sold = 0"
		if r.driver == "sqlite" { // SQLite's views are not updatable
			statement = takeTea
		}
		taken := local.startAndAwaitBlocked(statement)
		require.NoError(r, holder.Rollback(r.Context()))
		require.EqualValues(r, 1, <-taken)
	})
}

// LockWait is an hour here, so the test hangs if any statement waits for the lock holder.
func TestNoStatementWaitsWithoutNeed(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: time.Hour}, func(r *rivals) {
		seller, other := r.begin(), r.begin()
		require.EqualValues(r, 1, seller.count(sell))
		require.EqualValues(r, 1, seller.count("INSERT INTO item VALUES (3, 'salt', 9, 0) ON CONFLICT DO NOTHING"))
		require.EqualValues(r, 2, seller.count("UPDATE item SET kind = 1 WHERE sku IN ('tea', 'salt')"))
		require.Zero(r, r.checks.Load(), "statements that change their rows ask nothing more")

		require.Zero(r, other.count("INSERT INTO item VALUES (1, 'tea', 7, 0) ON CONFLICT DO NOTHING"), "the row exists whatever the seller does")
		require.EqualValues(r, -1, other.count("INSERT INTO item VALUES (1, 'green tea', 7, 0)"))
		require.Zero(r, seller.count(takeTea), "its own change")
		require.Zero(r, other.count("UPDATE item SET sold = 0 WHERE id = 2 AND sold > 0"))
		require.EqualValues(r, 1, seller.count(takeRice), "a miss keeps nobody from the row")
	})
}

func TestAWaitThatRunsOutFailsTheStatement(t *testing.T) {
	withRivals(t, datasource.Config{}, func(r *rivals) {
		holder := r.begin()
		waiter := r.begin()
		hurried := r.begin()
		require.EqualValues(r, 1, holder.count(takeTea))
		ctx, cancel := context.WithTimeout(hurried.ctx, 2*time.Second) // less than LockWait
		defer cancel()
		ended := make(chan error, 1)
		go func() { ended <- autocommit(takeTea)(ctx, r.db) }()
		waiter.expectsConflicts = true
		require.Equal(r, lockConflict, waiter.count(takeTea))
		err := <-ended // The deadline can end a wait for the holder, or a new attempt at the statement.
		require.True(r, errors.Is(err, rm.ErrLockConflict) || errors.Is(err, context.DeadlineExceeded), "%v", err)

		require.NoError(r, holder.Rollback(r.Context()))
		require.EqualValues(r, 1, waiter.count(takeTea))
	})
}

func TestAWaitThatWouldDeadlockFailsTheWaiter(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: time.Hour}, func(r *rivals) {
		holder, waiter := r.begin(), r.begin()
		require.EqualValues(r, 1, holder.count(takeTea))
		require.EqualValues(r, 1, waiter.count(count))
		waiter.expectsConflicts = true
		missed := waiter.startAndAwaitBlocked(takeTea)
		counted := make(chan int64)
		go func() { counted <- holder.count(count) }()
		require.Equal(r, lockConflict, <-missed)
		require.NoError(r, waiter.Rollback(r.Context()))
		require.EqualValues(r, 1, <-counted)
	})
}

func TestAWaitForADecisionLeavesItsConnectionToTheHolder(t *testing.T) {
	for name, limit := range map[string]func(*datasource.Config) int{
		"MaxConns":        func(cfg *datasource.Config) int { cfg.MaxConns = 1; return 0 },
		"SetMaxOpenConns": func(*datasource.Config) int { return 1 },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := datasource.Config{LockWait: time.Hour}
			maxOpen := limit(&cfg)
			r := openRivals(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t), cfg)
			r.db.SetMaxOpenConns(maxOpen)
			var missed <-chan int64
			require.NoError(t, r.manager.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
				holder := rival{ctx: ctx, r: r}
				require.EqualValues(r, 1, holder.count(takeTea))
				waiter := r.begin()
				waiter.expectsConflicts = true
				missed = waiter.startAndAwaitBlocked(takeTea)
				require.EqualValues(r, 1, holder.count(takeRice))
				return nil
			}))
			require.Zero(t, <-missed)
		})
	}
}

// AT uses a different query to find the rows of a long IN list than to find the rows of a short list.
func TestAMissInALongListWaits(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: patience}, func(r *rivals) {
		_, err := r.plain.Exec("CREATE TABLE coupon (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, shop INT, price DECIMAL(6, 2), used INT, UNIQUE (shop, price))")
		require.NoError(r, err)
		_, err = r.plain.Exec("INSERT INTO coupon VALUES (1, 'c7', 1, 7.5, 0), (2, '券8', 1, 8.5, 0)")
		require.NoError(r, err)
		list := func(format string) string {
			values := make([]string, 400)
			for i := range values {
				values[i] = fmt.Sprintf(format, i)
			}
			return " IN (" + strings.Join(values, ", ") + ")"
		}
		for condition, id := range map[string]int{"code" + list("'c%d'"): 1, "code" + list("'券%d'"): 2, "shop = 1 AND price" + list("%d.5"): 1} {
			holder, waiter := r.begin(), r.begin()
			holder.count("UPDATE coupon SET used = 1 WHERE id = $1", id)
			count := waiter.startAndAwaitBlocked(fmt.Sprintf("UPDATE coupon SET used = 2 WHERE used = 0 AND id + 0 = %d AND %s", id, condition))
			require.NoError(r, holder.Rollback(r.Context()))
			require.EqualValues(r, 1, <-count, "%.30s", condition)
			require.NoError(r, waiter.Rollback(r.Context()))
		}
	})
}
