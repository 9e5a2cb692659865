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

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
)

// Many functions have written and wait in a slow call. They outnumber the connections that the server allows.
func TestUnderXAWaitingFunctionsDoNotFillTheServer(t *testing.T) {
	const allowed, functions = 16, 30
	crowd := func(admin *orderBook, poolLimit int, whileWaiting func(*orderBook)) {
		if strings.Contains(admin.Name(), "MariaDB") { // Its prepared branches need their connections too.
			return
		}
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
	onOrderBooks(t, datasource.Config{Mode: datasource.XA}, map[string]func(*orderBook){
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

// asUserWith returns another service on the same table, whose database user may open the given number of connections.
func (b *orderBook) asUserWith(connections int) *orderBook {
	user := "u" + strings.ToLower(rand.Text())
	local := datasource.AllowLocal(b.Context())
	limited := *b
	limited.cfg.ResourceID = user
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
