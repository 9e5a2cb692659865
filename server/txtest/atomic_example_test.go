package txtest_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"testing"

	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/server/txtest"
)

// Atomic runs an order under each fault, and finds nothing wrong. It then finds the bug in a variant of the order that
// ignores an error.
func ExampleCoordinator_Atomic() {
	t := &exampleT{} // in your test, use its *testing.T
	defer t.end()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	dir, err := os.MkdirTemp("", "shop")
	check(err)
	defer os.RemoveAll(dir)

	coordinator := txtest.Start(t)
	q, err := qiao.Connect(ctx, "shop", coordinator.Address)
	check(err)
	defer q.Close(ctx)
	db, err := q.OpenDB(ctx, "sqlite", dir+"/shop.db?_pragma=journal_mode(wal)&_pragma=busy_timeout(60000)")
	check(err)
	_, err = db.ExecContext(qiao.AllowLocal(ctx), `CREATE TABLE stock (item TEXT NOT NULL PRIMARY KEY, n INT NOT NULL);
		CREATE TABLE account (id INTEGER PRIMARY KEY, money INT NOT NULL)`)
	check(err)

	for _, ignoreError := range []bool{false, true} {
		order := func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, "UPDATE stock SET n = n - 1 WHERE item = 'tea'")
			if err != nil && !ignoreError {
				return err
			}
			_, err = db.ExecContext(ctx, "UPDATE account SET money = money - 3 WHERE id = 1")
			return err
		}
		coordinator.Atomic(t, txtest.Flow{
			Databases: map[string]*sql.DB{"shop": db},
			Reset: func(ctx context.Context) error {
				_, stockErr := db.ExecContext(ctx, "REPLACE INTO stock VALUES ('tea', 10)")
				_, accountErr := db.ExecContext(ctx, "REPLACE INTO account VALUES (1, 50)")
				return errors.Join(stockErr, accountErr)
			},
			Run: func(ctx context.Context) error { return q.Run(ctx, "order", order) },
		})
		fmt.Printf("ignores an error: %t, test fails: %t\n", ignoreError, t.Failed())
	}
	// Output:
	// ignores an error: false, test fails: false
	// ignores an error: true, test fails: true
}

// exampleT has the methods of a *testing.T that txtest calls, because an Example function does not get a *testing.T.
type exampleT struct {
	testing.TB
	failed   bool
	cleanups []func()
}

func (t *exampleT) Cleanup(f func())         { t.cleanups = append(t.cleanups, f) }
func (t *exampleT) Context() context.Context { return context.Background() }
func (t *exampleT) Errorf(string, ...any)    { t.failed = true }
func (t *exampleT) Failed() bool             { return t.failed }
func (t *exampleT) Fatal(args ...any)        { log.Fatal(args...) }
func (t *exampleT) Helper()                  {}
func (t *exampleT) Logf(string, ...any)      {}

func (t *exampleT) end() {
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}
