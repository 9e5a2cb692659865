//go:build unix

package console_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var every = flag.Bool("every", false, "end what hangs in the console on every database, not on MariaDB alone")

// An on-call operator needs only the console. The test leaves several transactions stuck on a real server, and
// dev/oncall.js finds and ends them. Afterwards the databases must have the correct values.
func TestAnOperatorEndsWhatHangsInTheConsole(t *testing.T) {
	testenv.Integration(t)
	installTools(t)
	chromium := findBrowser(t)
	for _, database := range []struct {
		driver  string
		dialect schema.Dialect
		source  func(testing.TB) string
		fence   func(*sql.DB, string) (*fence.Fence, error)
	}{
		{"mysql", schema.MySQL, testenv.MariaDB, fence.New}, {"pgx", schema.PostgreSQL, testenv.PostgreSQL, fence.NewPostgreSQL},
	} {
		if database.dialect != schema.MySQL && !*every {
			continue // the tests of cmd/qiao run the same scenario on both databases, with commands
		}
		t.Run(database.driver, func(t *testing.T) {
			w := &world{T: t, address: servertest.Start(t), driver: database.driver}
			stock := w.books("stock", database.source(t), database.dialect)
			warehouse := w.books("warehouse", database.source(t), database.dialect)
			f, err := database.fence(stock.plain, "")
			require.NoError(t, err)
			hands := http.NewServeMux() // performs the steps that the operator takes outside of the console
			hands.HandleFunc("POST /correct", func(http.ResponseWriter, *http.Request) {
				w.exec(stock.plain, "UPDATE stock SET amount = 99 WHERE item = 'nail'")
			})
			hands.HandleFunc("POST /start", func(http.ResponseWriter, *http.Request) { w.service(warehouse) })
			outside := httptest.NewServer(hands)
			defer outside.Close()
			c, db := w.service(stock)
			hung := w.hungTry(c, f)
			answer, err := json.Marshal(map[string]string{"dirty": w.leaveDirtyRollback(c, db, stock.plain), "away": w.leaveDeadService(c, warehouse), "hung": hung, "halted": w.leaveHaltedSaga(c)})
			require.NoError(t, err)
			run(t, []string{"CONSOLE=http://" + w.address, "OUTSIDE=" + outside.URL, "CHROMIUM=" + chromium, "HANGING=" + string(answer)}, "node", "--test", "dev/oncall.js")
			for _, b := range []*serviceDB{stock, warehouse} {
				var sum int
				require.NoError(t, b.plain.QueryRow("SELECT SUM(amount) FROM stock").Scan(&sum))
				require.Equal(t, 200, sum)
			}
		})
	}
}

type world struct {
	*testing.T
	address, driver string
}

// serviceDB is the database of a service. plain accesses it directly, outside of any global transaction.
type serviceDB struct {
	service, dsn string
	plain        *sql.DB
}

func (w *world) exec(db *sql.DB, statement string) {
	_, err := db.Exec(statement)
	assert.NoError(w, err, statement)
}

func (w *world) books(service, dsn string, dialect schema.Dialect) *serviceDB {
	db, err := sql.Open(w.driver, dsn)
	require.NoError(w, err)
	w.Cleanup(func() { _ = db.Close() })
	w.exec(db, "CREATE TABLE stock (item VARCHAR(20) PRIMARY KEY, amount INT NOT NULL)")
	w.exec(db, "INSERT INTO stock VALUES ('nail', 100), ('cap', 100)")
	require.NoError(w, datasource.CreateUndoTable(w.Context(), db, dialect))
	require.NoError(w, fence.CreateTable(w.Context(), db, w.driver))
	return &serviceDB{service, dsn, db}
}

// service simulates the start of a service's process: it opens a new client and the service's database.
func (w *world) service(b *serviceDB) (*client.Client, *sql.DB) {
	c, err := client.Open(w.Context(), client.Config{Addresses: []string{w.address}, ApplicationID: b.service})
	require.NoError(w, err)
	db, err := datasource.Open(w.Context(), c.RM(), datasource.Config{Driver: w.driver, DSN: b.dsn})
	require.NoError(w, err)
	w.Cleanup(func() { assert.NoError(w, errors.Join(db.Close(), c.Close(context.Background()))) })
	return c, db
}

// leaveDirtyRollback creates a transaction whose rollback stops, because another writer has changed its row.
func (w *world) leaveDirtyRollback(c *client.Client, db, plain *sql.DB) (x string) {
	err := c.TM().Run(w.Context(), tm.Options{Name: "order nails"}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		_, err := db.ExecContext(ctx, "UPDATE stock SET amount = amount - 1 WHERE item = 'nail'")
		w.exec(plain, "UPDATE stock SET amount = 7 WHERE item = 'nail'")
		return errors.Join(err, errors.New("no money"))
	})
	require.ErrorContains(w, err, "no money")
	w.awaitFailedRollback(c, x)
	return x
}

// awaitFailedRollback waits until the rollback of x has stopped for an operator. Run may return earlier, while the
// rollback is still being retried.
func (w *world) awaitFailedRollback(c *client.Client, x string) {
	status, err := c.TM().Wait(w.Context(), x)
	assert.NoError(w, err)
	assert.Equal(w, protocol.StatusRollbackFailed, status)
}

// leaveDeadService creates an open transaction with a branch whose service has died.
func (w *world) leaveDeadService(caller *client.Client, b *serviceDB) string {
	c, err := client.Open(w.Context(), client.Config{Addresses: []string{w.address}, ApplicationID: b.service})
	require.NoError(w, err)
	db, err := datasource.Open(w.Context(), c.RM(), datasource.Config{Driver: w.driver, DSN: b.dsn})
	require.NoError(w, err)
	tx, err := caller.TM().Begin(w.Context(), tm.Options{Name: "order caps", Timeout: time.Hour})
	require.NoError(w, err)
	_, err = db.ExecContext(xid.NewContext(w.Context(), tx.XID()), "UPDATE stock SET amount = amount - 1 WHERE item = 'cap'")
	require.NoError(w, err)
	require.NoError(w, errors.Join(db.Close(), c.Close(context.Background())))
	return tx.XID()
}

// hungTry creates a transaction with a TCC branch whose try function does not return.
func (w *world) hungTry(c *client.Client, f *fence.Fence) string {
	change := func(ctx context.Context, tx *sql.Tx, by int) error {
		_, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE stock SET amount = amount + %d WHERE item = 'cap'", by))
		return err
	}
	entered := make(chan string)
	ended := make(chan error, 1)
	reserve, err := tcc.Register(w.Context(), c.RM(), fence.Guard(f, fence.Action[string]{
		Name: "reserve",
		Try: func(ctx context.Context, tx *sql.Tx, _ string) error {
			err := change(ctx, tx, -1)
			b, _ := tcc.BranchFrom(ctx)
			entered <- b.XID
			<-ctx.Done()
			return errors.Join(err, ctx.Err())
		},
		Cancel:  func(ctx context.Context, tx *sql.Tx, _ string) error { return change(ctx, tx, 1) },
		Confirm: func(context.Context, *sql.Tx, string) error { return nil },
	}))
	require.NoError(w, err)
	go func() {
		ended <- c.TM().Run(w.Context(), tm.Options{Name: "reserve caps", Timeout: time.Hour}, func(ctx context.Context) error { return reserve.Try(ctx, "cap") })
	}()
	w.Cleanup(func() { assert.Error(w, <-ended) })
	return <-entered
}

// leaveHaltedSaga creates a saga, written in code, that halts because a step fails. The operator must supply "ch_1" as
// the result of that step.
func (w *world) leaveHaltedSaga(c *client.Client) string {
	engine, err := saga.Open(w.Context(), saga.Config{Store: sagalog.NewMemory(), Coordinator: c.Saga()})
	require.NoError(w, err)
	order := saga.Code("order", "1", func(c *saga.Context, _ string) (string, error) {
		id, err := saga.Step(c, "charge", func(context.Context) (string, error) { return "", errors.New("the provider is down") }, nil)
		return id, saga.Halt(err)
	})
	require.NoError(w, engine.Register(w.Context(), order))
	s, err := order.Start(w.Context(), engine, "order-17", saga.StartOptions{})
	require.NoError(w, err)
	w.Cleanup(func() {
		id, err := order.Result(context.Background(), engine, s.ID)
		assert.NoError(w, errors.Join(err, engine.Close(context.Background())))
		assert.Equal(w, "ch_1", id)
	})
	return s.ID
}
