package datasource_test

import (
	"context"
	"database/sql"
	"net"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// BenchmarkLatency compares a global transaction of one UPDATE with a local transaction (BEGIN, UPDATE and COMMIT) on
// the bare driver. The round trip to the database and to the coordinator takes 0.5 ms:
//
//	go test ./datasource -run '^$' -bench Latency -benchtime 1000x
func BenchmarkLatency(b *testing.B) {
	b.Run("MariaDB", func(b *testing.B) {
		cfg, err := mysql.ParseDSN(testenv.MariaDB(b))
		require.NoError(b, err)
		cfg.Addr = startDelayProxy(b, cfg.Addr)
		compareLatency(b, "mysql", cfg.FormatDSN(), datasource.MySQL, "UPDATE one SET n = n + ? WHERE id = ?")
	})
	b.Run("PostgreSQL", func(b *testing.B) {
		dsn, err := url.Parse(testenv.PostgreSQL(b))
		require.NoError(b, err)
		dsn.Host = startDelayProxy(b, dsn.Host)
		compareLatency(b, "pgx", dsn.String(), datasource.PostgreSQL, "UPDATE one SET n = n + $1 WHERE id = $2")
	})
}

func compareLatency(b *testing.B, driver, dsn string, dialect schema.Dialect, update string) {
	ctx := b.Context()
	plain, err := sql.Open(driver, dsn)
	require.NoError(b, err)
	defer plain.Close()
	require.NoError(b, datasource.CreateUndoTable(ctx, plain, dialect))
	for _, statement := range []string{"CREATE TABLE one (id INTEGER PRIMARY KEY, n INTEGER)", "INSERT INTO one VALUES (1, 0), (2, 0)"} {
		_, err = plain.ExecContext(ctx, statement)
		require.NoError(b, err)
	}
	c, err := client.Open(ctx, client.Config{Addresses: []string{startDelayProxy(b, servertest.Start(b))}, ApplicationID: "latency"})
	require.NoError(b, err)
	defer func() { require.NoError(b, c.Close(context.WithoutCancel(ctx))) }()
	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: driver, DSN: dsn})
	require.NoError(b, err)
	defer db.Close()

	local := func() error {
		tx, err := plain.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if _, err := tx.ExecContext(ctx, update, 1, 1); err != nil {
			return err
		}
		return tx.Commit()
	}
	global := func() error {
		return c.TM().Run(ctx, tm.Options{Name: "latency"}, func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, update, 1, 2)
			return err
		})
	}
	var locally, globally time.Duration
	for b.Loop() { // alternate, so that both kinds of transaction run under the same load
		begun := time.Now()
		require.NoError(b, local())
		middle := time.Now()
		require.NoError(b, global())
		locally, globally = locally+middle.Sub(begun), globally+time.Since(middle)
	}
	b.ReportMetric(float64(locally.Microseconds())/float64(b.N), "µs/local")
	b.ReportMetric(float64(globally.Microseconds())/float64(b.N), "µs/global")
	b.ReportMetric(float64(globally)/float64(locally), "times")
}

// oneWayDelay is how long a message takes to reach its destination.
const oneWayDelay = 250 * time.Microsecond

// startDelayProxy returns the address of a proxy that forwards to target, and delays the data in each direction by
// oneWayDelay.
func startDelayProxy(b *testing.B, target string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(b, err)
	var running sync.WaitGroup
	b.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	forward := func(to, from net.Conn) {
		defer to.Close()
		buf := make([]byte, 64<<10)
		for {
			n, err := from.Read(buf)
			time.Sleep(oneWayDelay) // simulates the network latency
			if _, failed := to.Write(buf[:n]); err != nil || failed != nil {
				return
			}
		}
	}
	running.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", target)
			if err != nil {
				_ = near.Close()
				continue
			}
			running.Go(func() { forward(far, near) })
			running.Go(func() { forward(near, far) })
		}
	})
	return listener.Addr().String()
}
