package xa_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	_ "github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const credit = "UPDATE account SET balance = balance + 10 WHERE id = 2"

// onUnprivileged runs a test on each database, with a data source whose user has only the privileges that XA needs.
func onUnprivileged(t *testing.T, test func(t *testing.T, e *env)) { onUnprivilegedWith(t, nil, test) }

// onUnprivilegedWith is like onUnprivileged, but also sets session variables on MySQL.
func onUnprivilegedWith(t *testing.T, variables map[string]string, test func(t *testing.T, e *env)) {
	user := "u" + strings.ToLower(rand.Text()[:12])
	parts := map[string]func(*testing.T){"PostgreSQL": func(t *testing.T) {
		dsn := testenv.PostgreSQL(t)
		e := openPostgresAt(t, dsn, xa.Config{})
		e.exec(t.Context(), "CREATE USER "+user+" PASSWORD 'plain' IN ROLE pg_read_all_data, pg_write_all_data")
		t.Cleanup(func() { e.exec(context.Background(), "DROP USER "+user) })
		cfg, err := pgx.ParseConfig(dsn)
		require.NoError(t, err)
		cfg.User, cfg.Password = user, "plain"
		e.inner = stdlib.GetConnector(*cfg)
		test(t, e.reopen(xa.Config{}))
	}}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = func(t *testing.T) {
			dsn := server.Database(t)
			server.Database = func(testing.TB) string { return dsn }
			e := openMySQL(t, server, xa.Config{})
			cfg, err := mysql.ParseDSN(dsn)
			require.NoError(t, err)
			e.exec(t.Context(), "CREATE USER "+user+" IDENTIFIED BY 'plain'")
			t.Cleanup(func() { e.exec(context.Background(), "DROP USER "+user) })
			e.exec(t.Context(), "GRANT SELECT, INSERT, UPDATE, DELETE ON "+cfg.DBName+".* TO "+user)
			if server.Name == "MySQL" {
				e.exec(t.Context(), "GRANT XA_RECOVER_ADMIN ON *.* TO "+user)
			}
			cfg.User, cfg.Passwd = user, "plain"
			cfg.Params = variables
			e.inner, err = mysql.NewConnector(cfg)
			require.NoError(t, err)
			test(t, e.reopen(xa.Config{}))
		}
	}
	testenv.Together(t, parts)
}

// start runs a statement in the background.
func (e *env) start(ctx context.Context, query string, args ...any) <-chan error {
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(ctx, testTimeout)
		defer cancel()
		_, err := e.db.ExecContext(ctx, query, args...)
		done <- err
	}()
	return done
}

func (e *env) awaitLockWait() {
	e.t.Helper()
	require.Eventually(e.t, func() bool {
		n, err := testenv.LockWaits(e.t.Context(), e.plain)
		return err == nil && n > 0
	}, testTimeout, 10*time.Millisecond)
}

func TestSelfDeadlock(t *testing.T) {
	onUnprivileged(t, func(t *testing.T, e *env) {
		pairs := [][2]string{
			{"UPDATE T SET n = n + 1 WHERE id = ?", "UPDATE T SET n = n + 1 WHERE id = ?"},
			{"UPDATE T a SET n = 0 WHERE a.id = ? AND n = 10", "DELETE FROM T WHERE T.id IN (?, 7)"},
			{"UPDATE T SET n = ?", "SELECT n FROM T WHERE id = ? FOR UPDATE"},
			{"DELETE FROM T WHERE id = ?", "INSERT INTO T (n, id) VALUES (0, ?)"},
			{"INSERT INTO T VALUES (3, ?)", "INSERT INTO T VALUES (4, 0), (3, ?)"},
		}
		placeholder := "$1"
		if e.server != "PostgreSQL" { // PostgreSQL does not see the new row, and so does not wait for it
			pairs = append(pairs, [2]string{"INSERT INTO T (n) VALUES (?)", "UPDATE T SET n = ? WHERE id = 3"})
			placeholder = "?"
		}
		var checks []func()
		for i, pair := range pairs {
			sql := strings.NewReplacer(" T ", fmt.Sprintf(" t%d ", i), " T.", fmt.Sprintf(" t%d.", i), "?", placeholder).Replace
			for _, setup := range []string{"CREATE TABLE T (id SERIAL PRIMARY KEY, n INT)", "INSERT INTO T VALUES (1, 10), (2, 20)"} {
				_, err := e.plain.Exec(sql(setup))
				require.NoError(t, err)
			}
			ctx, x := e.beginGlobal()
			require.NoError(t, <-e.start(ctx, sql(pair[0]), 1))
			second := e.start(ctx, sql(pair[1]), 1)
			checks = append(checks, func() {
				assert.ErrorIs(t, <-second, xa.ErrSelfDeadlock, pair)
				assert.Len(t, e.inDoubt(x), 1)
				e.commit(x)
			})
		}
		for _, check := range checks {
			check()
		}
		e.requireClean()
	})
}

func TestSelfDeadlockInADoubleByteCharacterSet(t *testing.T) {
	onUnprivilegedWith(t, map[string]string{"character_set_client": "gbk"}, func(t *testing.T, e *env) {
		if e.server == "PostgreSQL" { // PostgreSQL shows the lock's holder to every user
			return
		}
		const update = "UPDATE account SET balance = 0 WHERE id = 2 AND LENGTH('\xd5\\') > 0"
		ctx, x := e.beginGlobal()
		require.NoError(t, <-e.start(ctx, update))
		assert.ErrorIs(t, <-e.start(ctx, credit), xa.ErrSelfDeadlock)
		e.commit(x)
	})
}

// onOwnServers runs a test on servers where no other test has prepared branches.
func onOwnServers(t *testing.T, test func(t *testing.T, e *env)) {
	parts := partsOnMySQL(testenv.OwnMySQLServers(), xa.Config{}, test)
	parts["PostgreSQL"] = func(t *testing.T) { test(t, openPostgres(t, xa.Config{})) }
	testenv.Together(t, parts)
}

// The self-deadlock is detected even if another process has prepared the earlier branch, and another transaction is
// ahead in the queue for the row.
func TestSelfDeadlockAcrossProcesses(t *testing.T) {
	onOwnServers(t, func(t *testing.T, e *env) {
		callee := e.reopen(xa.Config{})
		callee.tc.next = 100
		ctx, x := e.beginGlobal()
		e.exec(ctx, credit)
		if e.server != "MySQL" { // the MySQL test server lacks performance_schema, which is needed to distinguish two holders
			bystander, err := e.plain.Begin()
			require.NoError(t, err)
			defer bystander.Rollback()
			_, err = bystander.Exec("UPDATE account SET balance = 0 WHERE id = 3")
			require.NoError(t, err)
		}
		ahead := e.start(t.Context(), credit)
		e.awaitLockWait()
		assert.ErrorIs(t, <-callee.start(ctx, credit), xa.ErrSelfDeadlock)
		e.rollback(x)
		require.NoError(t, <-ahead)
		assert.Equal(t, "100 110 100", e.balances())
	})
}

func TestSelfDeadlockOfADeferredConstraint(t *testing.T) {
	e := openPostgres(t, xa.Config{})
	e.exec(t.Context(), "CREATE TABLE seat (n INT UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	ctx, x := e.beginGlobal()
	e.exec(ctx, "INSERT INTO seat VALUES (1)")
	require.ErrorIs(t, <-e.start(ctx, "INSERT INTO seat VALUES (1)"), xa.ErrSelfDeadlock)
	e.rollback(x)
}

// A statement keeps waiting for the locks of other transactions, prepared or not, even if its own global transaction
// has a prepared branch in the same table.
func TestWaitForAnotherTransaction(t *testing.T) {
	onOwnServers(t, func(t *testing.T, e *env) {
		own, f := e.breakable(xa.Config{})
		var probes atomic.Int32
		f.beforeQuery.Store(new(func(query string) {
			if query == "XA RECOVER" || strings.HasPrefix(query, "SELECT gid") {
				probes.Add(1)
			}
		}))
		awaitProbes := func() { // proving a deadlock may take two probes
			probes.Store(0)
			require.Eventually(t, func() bool { return probes.Load() > 2 }, testTimeout, 10*time.Millisecond)
		}
		otherCtx, other := e.beginGlobal()
		holder, err := e.db.BeginTx(otherCtx, nil)
		require.NoError(t, err)
		_, err = holder.Exec(credit)
		require.NoError(t, err)
		ctx, x := own.beginGlobal()
		own.change(ctx, 1, -10)
		waiting := own.start(ctx, credit)
		awaitProbes()
		require.NoError(t, holder.Commit())
		awaitProbes()
		e.commit(other)
		require.NoError(t, <-waiting)
		own.commit(x)
		assert.Equal(t, "90 120 100", e.balances())
	})
}
