package datasource_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
)

// detachingServers free a branch's connection when they prepare the branch. MariaDB keeps it busy until phase two.
var detachingServers = []string{"PostgreSQL", "MySQL"}

// Many functions have written and wait in a slow call. They outnumber the connections that the server allows.
func TestUnderXAWaitingFunctionsDoNotFillTheServer(t *testing.T) {
	const allowed, functions = 16, 30
	crowd := func(admin *orderBook, poolLimit int, whileWaiting func(*orderBook)) {
		b := admin.asUserWith(allowed)
		b.db.SetMaxOpenConns(poolLimit)
		reply := make(chan struct{})
		var running sync.WaitGroup
		for id := range functions {
			written := make(chan struct{})
			running.Go(func() {
				assert.NoError(b, b.run(func(ctx context.Context) error {
					b.insert(ctx, 100+id)
					close(written)
					<-reply
					return nil
				}))
			})
			<-written
		}
		whileWaiting(b)
		close(reply)
		running.Wait()
		assert.Equal(b, "old"+strings.Repeat(" new", functions), b.states(b.Context()))
	}
	onOrderBooksOf(t, detachingServers, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){
		"no limit on the pool": func(admin *orderBook) { crowd(admin, 0, func(*orderBook) {}) },
		"a limited pool leaves room for others": func(admin *orderBook) {
			crowd(admin, 2, func(b *orderBook) {
				other, err := sql.Open(b.cfg.Driver, b.cfg.DSN)
				require.NoError(b, err)
				assert.NoError(b, other.PingContext(b.Context()))
				assert.NoError(b, other.Close())
			})
		},
	})
}

// Ten functions overlap again and again. The pool keeps more idle connections than that. The test needs pg_backend_pid.
func TestUnderXAFunctionsNeedOneSessionEach(t *testing.T) {
	const functions = 10
	onOrderBooksOf(t, []string{"PostgreSQL"}, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){"idle connections": func(b *orderBook) {
		b.db.SetMaxOpenConns(0)
		b.db.SetMaxIdleConns(2 * functions)
		count, err := b.db.PrepareContext(b.Context(), "SELECT COUNT(*) FROM orders") // It must survive the moves of sessions.
		require.NoError(b, err)
		defer func() { assert.NoError(b, count.Close()) }()
		var mu sync.Mutex
		sessions := map[int]bool{}
		// In the first round, the local transactions overlap too, so the pool grows. Later they share one connection.
		for round, overlap := range []bool{true, false, false} {
			end := make(chan struct{})
			var running, begun sync.WaitGroup
			begun.Add(functions)
			for id := range functions {
				written := make(chan struct{})
				running.Go(func() {
					assert.NoError(b, b.run(func(ctx context.Context) error {
						assert.NoError(b, count.QueryRowContext(b.Context()).Scan(new(int)))
						tx := b.inTx(ctx, nil, fmt.Sprintf("INSERT INTO orders (id) VALUES (%d)", 100*(round+1)+id))
						var session int
						assert.NoError(b, tx.QueryRowContext(ctx, "SELECT pg_backend_pid()").Scan(&session))
						mu.Lock()
						sessions[session] = true
						mu.Unlock()
						if overlap {
							begun.Done()
							begun.Wait()
						}
						err := tx.Commit()
						close(written)
						<-end
						return err
					}))
				})
				if !overlap {
					<-written
				}
			}
			if overlap {
				begun.Wait()
				require.Eventually(b, func() bool { return b.db.Stats().InUse == 0 }, time.Minute, time.Millisecond)
			}
			close(end)
			running.Wait()
		}
		assert.LessOrEqual(b, len(sessions), functions+1)
	}})
}

// The functions have written in one database and fill the server. Each then writes in another database of that server.
func TestUnderXAOneDataSourceMakesRoomForAnother(t *testing.T) {
	const allowed, functions = 16, 30
	onOrderBooksOf(t, detachingServers, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){"two data sources": func(admin *orderBook) {
		first := admin.asUserWith(allowed)
		first.db.SetMaxOpenConns(0)
		second := *first
		second.cfg.ResourceID += "-second"
		second.open()
		replied := make(chan struct{})
		var running sync.WaitGroup
		for id := range functions {
			written := make(chan struct{})
			running.Go(func() {
				assert.NoError(admin, first.run(func(ctx context.Context) error {
					first.insert(ctx, 100+id)
					close(written)
					<-replied
					_, err := second.db.ExecContext(ctx, fmt.Sprintf("INSERT INTO orders (id, state) VALUES (%d, 'new')", 200+id))
					return err
				}))
			})
			<-written
		}
		close(replied)
		running.Wait()
		assert.Equal(admin, "old"+strings.Repeat(" new", 2*functions), admin.states(admin.Context()))
	}})
}

// Only PostgreSQL shows the last statement of an idle session.
func TestUnderXAPingLeavesTheBranchAlone(t *testing.T) {
	onOrderBooksOf(t, []string{"PostgreSQL"}, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){"another session": func(b *orderBook) {
		b.commits("old new", func(ctx context.Context) {
			b.insert(ctx, 7)
			require.NoError(b, b.db.PingContext(b.Context()))
			var pinged int
			require.NoError(b, b.db.QueryRowContext(b.Context(), "SELECT COUNT(*) FROM pg_stat_activity "+
				"WHERE datname = current_database() AND state = 'idle in transaction' AND query LIKE '%ping'").Scan(&pinged))
			assert.Zero(b, pinged)
		})
	}})
}

// asUserWith returns another service on the same table, whose database user may open the given number of connections.
func (b *orderBook) asUserWith(connections int) *orderBook {
	user := "u" + strings.ToLower(rand.Text())
	local := datasource.AllowLocal(b.Context())
	limited := *b
	limited.cfg.ResourceID = "test://" + user + "/orders"
	if b.isPostgreSQL() {
		b.exec(local, fmt.Sprintf("CREATE USER %s PASSWORD 'secret' CONNECTION LIMIT %d", user, connections))
		b.exec(local, "GRANT ALL ON orders TO "+user)
		dsn, err := url.Parse(b.cfg.DSN)
		require.NoError(b, err)
		dsn.User = url.UserPassword(user, "secret")
		limited.cfg.DSN = dsn.String()
	} else {
		b.exec(local, fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'secret' WITH MAX_USER_CONNECTIONS %d", user, connections))
		b.exec(local, "GRANT ALL ON *.* TO "+user)
		dsn, err := mysql.ParseDSN(b.cfg.DSN)
		require.NoError(b, err)
		dsn.User, dsn.Passwd = user, "secret"
		limited.cfg.DSN = dsn.FormatDSN()
	}
	limited.client = limited.connect()
	limited.open()
	return &limited
}
