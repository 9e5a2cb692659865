//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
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
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

// stockStack is the ORM, database and Seata version of the Spring service in the directory stock.
type stockStack struct {
	// orm is mybatis or jpa.
	orm, database, seata string
}

func (s stockStack) String() string { return s.orm + "," + s.database + "," + s.seata }

// stock is a database of accounts with its coordinator and a Go service.
type stock struct {
	stockStack
	tc     *testenv.Coordinator
	jdbc   string
	config datasource.Config
	app    *client.Client
	// db takes part in global transactions, plain does not.
	db, plain *sql.DB
	web       *http.Client
	// sold counts the orders that have committed.
	sold atomic.Int64
}

const stockAccounts = 64

func openStock(t testing.TB, on stockStack) *stock {
	testenv.NeedJava(t)
	s := &stock{stockStack: on, tc: testenv.Qiao(t)}
	cfg := datasource.Config{Driver: "mysql"}
	dialect := datasource.MySQL
	switch on.database {
	case "MariaDB":
		cfg.DSN = testenv.MariaDB(t)
	case "MySQL":
		cfg.DSN = testenv.MySQL(t)
	case "PostgreSQL":
		cfg = datasource.Config{Driver: "pgx", DSN: testenv.PostgreSQL(t)}
		dialect = datasource.PostgreSQL
	default:
		t.Fatalf("no database %q: use MariaDB, MySQL or PostgreSQL", on.database)
	}
	s.jdbc = testenv.JDBC(t, cfg.DSN)

	var err error
	s.plain, err = sql.Open(cfg.Driver, cfg.DSN)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, s.plain.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), s.plain, dialect))
	s.exec(t, "CREATE TABLE account (id BIGINT PRIMARY KEY, owner VARCHAR(20) NOT NULL UNIQUE, money BIGINT NOT NULL)")
	s.exec(t, "CREATE TABLE item (id BIGINT PRIMARY KEY, code VARCHAR(20) NOT NULL UNIQUE, n BIGINT NOT NULL DEFAULT 100, "+
		"version INT NOT NULL DEFAULT 0, label VARCHAR(20), updated_at BIGINT)")
	for id := 1; id <= stockAccounts; id++ {
		s.exec(t, fmt.Sprintf("INSERT INTO account VALUES (%d, 'owner%[1]d', 0)", id))
	}

	s.config = cfg
	s.app, s.db = s.openGo(t)

	connections := &http.Transport{MaxIdleConnsPerHost: stockAccounts}
	t.Cleanup(connections.CloseIdleConnections)
	s.web = &http.Client{Transport: &qiaohttp.Transport{Base: connections}}
	return s
}

// openGo connects a Go service to the coordinator and the database.
func (s *stock) openGo(t testing.TB) (*client.Client, *sql.DB) {
	app, err := client.Open(t.Context(), client.Config{Addresses: []string{s.tc.Address()}, ApplicationID: "go-stock"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, app.Close(context.Background())) })
	db, err := datasource.Open(t.Context(), app.RM(), s.config)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return app, db
}

func (s *stock) exec(t testing.TB, statement string) {
	t.Helper()
	_, err := s.plain.Exec(statement)
	require.NoError(t, err, statement)
}

// startJava starts the Spring service, with Qiao's starter or without, and returns its URL.
func (s *stock) startJava(t testing.TB, starter bool, options ...string) string {
	var versions []string
	if s.seata != newestSeata {
		versions = []string{"-Dseata.version=" + s.seata, "-Dseata.starter.version=" + s.seata}
	}
	classpath, err := javapeer.Compile("stock", "stock/src/main/java", versions...)
	require.NoError(t, err)
	if starter {
		jar, err := javapeer.Starter("../../java")
		require.NoError(t, err)
		classpath += ":" + jar
	}
	java := javapeer.Launch(t, javapeer.Program{Classpath: classpath, Main: "qiao.stock.Application", Options: append(options,
		"-Dspring.profiles.active="+s.orm, "-Dspring.datasource.url="+s.jdbc, "-Dseata.service.grouplist.default="+s.tc.Address(),
	)})
	return fmt.Sprintf("http://127.0.0.1:%d", java.Ready.Port)
}

func (s *stock) post(ctx context.Context, address string, body io.Reader) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, address, body)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	response, err := s.web.Do(r)
	if err != nil {
		return nil, err
	}
	answer, err := io.ReadAll(response.Body)
	err = errors.Join(err, response.Body.Close())
	if err != nil {
		return answer, err
	}
	if response.StatusCode != http.StatusOK {
		return answer, errors.New(string(answer))
	}
	return answer, nil
}

// order is a transaction that debits an account by 1, waits for a payment, and commits unless the payment is declined.
type order struct {
	style    string
	account  int
	payment  time.Duration
	declined bool
}

// seller places an order.
type seller func(context.Context, order) error

var errDeclined = errors.New("declined")

func (s *stock) inJava(service string) seller {
	return func(ctx context.Context, o order) error {
		query := fmt.Sprintf("style=%s&id=%d&millis=%d&declined=%t", o.style, o.account, o.payment.Milliseconds(), o.declined)
		_, err := s.post(ctx, service+"/order?"+query, nil)
		if err != nil && strings.HasSuffix(err.Error(), errDeclined.Error()) {
			return errDeclined
		}
		return err
	}
}

func (s *stock) inGo(ctx context.Context, o order) error {
	return s.app.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		if err := s.debit(ctx, o); err != nil {
			return err
		}
		time.Sleep(o.payment) // simulates a call to another service
		if o.declined {
			return errDeclined
		}
		return nil
	})
}

func (s *stock) debit(ctx context.Context, o order) error {
	debit := fmt.Sprint("UPDATE account SET money = money - 1 WHERE id = ", o.account)
	if o.style == "autocommit" {
		_, err := s.db.ExecContext(ctx, debit)
		return err
	}
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, debit); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

// load is a workload of callers that place one order after another.
type load struct {
	callers int
	// next returns a caller's next order, or false at the end. Callers count from 1.
	next func(caller int) (order, bool)
}

// onOneRow returns a load in which all callers order from one account as long as more returns true. A tenth of the
// orders roll back.
func onOneRow(callers int, style string, payment time.Duration, more func() bool) load {
	return load{callers, func(int) (order, bool) { return order{style, 1, payment, rand.IntN(10) == 0}, more() }}
}

// sales is the result of a load. Declined orders have neither committed nor failed.
type sales struct {
	all, committed int
	failures       []error
	took           time.Duration
}

func (s sales) rate() float64 { return float64(s.committed) / s.took.Seconds() }

func (s sales) String() string {
	return fmt.Sprintf("%5.1f/s, %d of %d failed", s.rate(), len(s.failures), s.all)
}

func (s *stock) sell(ctx context.Context, place seller, l load) (result sales) {
	var mu sync.Mutex
	var callers sync.WaitGroup
	began := time.Now()
	for caller := 1; caller <= l.callers; caller++ {
		callers.Go(func() {
			for o, more := l.next(caller); more; o, more = l.next(caller) {
				err := place(ctx, o)
				mu.Lock()
				result.all++
				if err == nil {
					result.committed++
				} else if !errors.Is(err, errDeclined) {
					result.failures = append(result.failures, err)
				}
				mu.Unlock()
			}
		})
	}
	callers.Wait()
	result.took = time.Since(began)
	s.sold.Add(int64(result.committed))
	return result
}

// checkBooks waits for all rollbacks, and checks that the accounts were debited by exactly the committed orders.
func (s *stock) checkBooks(t testing.TB) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		var money, undoRecords int64
		require.NoError(c, s.plain.QueryRow("SELECT COUNT(*) FROM undo_log WHERE log_status = 0").Scan(&undoRecords))
		require.Zero(c, undoRecords)
		require.NoError(c, s.plain.QueryRow("SELECT SUM(money) FROM account").Scan(&money))
		assert.Equal(c, -s.sold.Load(), money)
	}, patience, 20*time.Millisecond)
}
