//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

var (
	hotFor     = flag.Duration("hot-for", 10*time.Second, "how long BenchmarkHotRow runs each mix")
	hotPayment = flag.Duration("hot-payment", 10*time.Millisecond, "the time from an order's write to its decision")
	hotCallers = flag.Int("hot-callers", 8, "the callers in each language")
)

var errDeclined = errors.New("declined")

// BenchmarkHotRow has Go and a Spring service, both with default settings, debit one row. A tenth of the orders roll back.
func BenchmarkHotRow(b *testing.B) {
	testenv.NeedJava(b)
	classpath, err := javapeer.Compile("spring", "spring/src/main/java")
	require.NoError(b, err)
	tc, dsn := testenv.Qiao(b), testenv.MariaDB(b)
	jdbc, plain := database(b, dsn)
	shop := &banks{web: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *hotCallers}}}
	defer shop.web.CloseIdleConnections()
	shop.app, err = client.Open(b.Context(), client.Config{Addresses: []string{tc.Address()}, ApplicationID: "go-shop"})
	require.NoError(b, err)
	defer func() { assert.NoError(b, shop.app.Close(context.Background())) }()
	inner, err := (&mysql.MySQLDriver{}).OpenConnector(dsn)
	require.NoError(b, err)
	connector, err := datasource.Wrap(b.Context(), shop.app.RM(), inner, datasource.Config{DSN: dsn, Dialect: datasource.MySQL})
	require.NoError(b, err)
	shop.db = sql.OpenDB(connector)
	defer func() { assert.NoError(b, shop.db.Close()) }()
	java := javapeer.Launch(b, javapeer.Program{Classpath: classpath, Main: "qiao.spring.Service", Options: []string{
		"-Dspring.datasource.url=" + jdbc, "-Dseata.service.grouplist.default=" + tc.Address(), "-Dlogging.level.root=off",
	}})
	shop.spring = fmt.Sprintf("http://127.0.0.1:%d", java.Ready.Port)

	var sold atomic.Int64
	sell(b.Context(), shop.orderInJava, "for-update", &sold) // warms the JVM up
	for _, inJava := range []string{"none", "autocommit", "for-update", "transactional"} {
		for _, inGo := range []string{"none", "autocommit", "transaction"} {
			ours := make(chan string)
			go func() { ours <- sell(b.Context(), shop.orderInGo, inGo, &sold) }()
			theirs := sell(b.Context(), shop.orderInJava, inJava, &sold)
			fmt.Printf("Java %-13s %-32s Go %-11s %s\n", inJava, theirs, inGo, <-ours)
		}
	}
	assert.EventuallyWithT(b, func(c *assert.CollectT) {
		var money int64
		require.NoError(c, plain.QueryRow("SELECT money FROM account WHERE id = 1").Scan(&money))
		assert.Equal(c, 100-sold.Load(), money)
	}, patience, 100*time.Millisecond)
}

// sell places orders of one style, adds those that commit to sold, and describes the result.
func sell(ctx context.Context, order func(ctx context.Context, style string, declined bool) error, style string, sold *atomic.Int64) string {
	if style == "none" {
		return ""
	}
	var all, committed, failed atomic.Int64
	var callers sync.WaitGroup
	began := time.Now()
	for range *hotCallers {
		callers.Go(func() {
			for ; time.Since(began) < *hotFor; all.Add(1) {
				if err := order(ctx, style, rand.IntN(10) == 0); err == nil {
					committed.Add(1)
				} else if !strings.Contains(err.Error(), errDeclined.Error()) {
					failed.Add(1)
				}
			}
		})
	}
	callers.Wait()
	sold.Add(committed.Load())
	return fmt.Sprintf("%5.1f/s, %d of %d failed", float64(committed.Load())/time.Since(began).Seconds(), failed.Load(), all.Load())
}

func (b *banks) orderInJava(ctx context.Context, style string, declined bool) error {
	_, err := b.ask(ctx, b.spring+"/order", url.Values{
		"style": {style}, "millis": {fmt.Sprint(hotPayment.Milliseconds())}, "declined": {fmt.Sprint(declined)},
	})
	return err
}

func (b *banks) orderInGo(ctx context.Context, style string, declined bool) error {
	return b.app.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		if err := b.debit(ctx, style); err != nil {
			return err
		}
		time.Sleep(*hotPayment) // the workload's call of another service
		if declined {
			return errDeclined
		}
		return nil
	})
}

func (b *banks) debit(ctx context.Context, style string) error {
	const debit = "UPDATE account SET money = money - 1 WHERE id = 1"
	if style == "autocommit" {
		_, err := b.db.ExecContext(ctx, debit)
		return err
	}
	tx, err := b.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, debit); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}
