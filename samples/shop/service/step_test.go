package service

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// openStockDB opens a database for the stock service, and puts ten lamps in stock.
func openStockDB(t *testing.T, driver, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	for _, statement := range []string{Tables()["stock"], StepTable, "INSERT INTO stock (item, quantity) VALUES ('lamp', 10)"} {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	return db
}

func countLamps(t *testing.T, db *sql.DB) (n int64) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(t.Context(), "SELECT quantity FROM stock").Scan(&n))
	return n
}

var stockDBOpeners = map[string]func(t *testing.T) *sql.DB{
	"sqlite":  func(t *testing.T) *sql.DB { return openStockDB(t, "sqlite", testenv.SQLite(t)) },
	"mariadb": func(t *testing.T) *sql.DB { return openStockDB(t, "mysql", testenv.MariaDB(t)) },
}

// A step and its compensation may be repeated, may arrive in any order, and may each arrive without the other.
func TestASagasCallsInAnyOrder(t *testing.T) {
	take, putBack := "take", "putBack"
	for name, open := range stockDBOpeners {
		t.Run(name, func(t *testing.T) {
			db := open(t)
			do, undo := stockStep().idempotent(db)
			for i, story := range []struct {
				calls []string
				want  int64 // lamps that are gone
				last  error
			}{
				{[]string{take}, 3, nil},
				{[]string{take, take}, 3, nil},
				{[]string{take, putBack}, 0, nil},
				{[]string{take, putBack, putBack}, 0, nil},
				{[]string{putBack}, 0, nil},
				{[]string{putBack, putBack, take}, 0, errUndone},
				{[]string{take, putBack, take}, 0, errUndone},
			} {
				before := countLamps(t, db)
				var err error
				for _, call := range story.calls {
					taking := Taking{Order: int64(i), Item: "lamp", Quantity: 3}
					if call == take {
						err = do(t.Context(), taking)
					} else {
						err = undo(t.Context(), taking)
					}
				}
				require.ErrorIs(t, err, story.last, "%v", story.calls)
				assert.Equal(t, story.want, before-countLamps(t, db), "%v", story.calls)
				_, err = db.ExecContext(t.Context(), "UPDATE stock SET quantity = 10")
				require.NoError(t, err)
			}
		})
	}
}

// A refused step leaves no row in saga_step, so the same order can be placed later, when there are enough lamps.
func TestARefusalIsNoStep(t *testing.T) {
	for name, open := range stockDBOpeners {
		t.Run(name, func(t *testing.T) {
			db := open(t)
			do, _ := stockStep().idempotent(db)
			taking := Taking{Order: 1, Item: "lamp", Quantity: 11}
			require.ErrorIs(t, do(t.Context(), taking), ErrNoStock)
			_, err := db.ExecContext(t.Context(), "UPDATE stock SET quantity = 11")
			require.NoError(t, err)
			require.NoError(t, do(t.Context(), taking))
			assert.Zero(t, countLamps(t, db))
		})
	}
}

// Concurrent calls may fail, and are retried until they succeed. The lamps must be taken once, and put back once.
func TestASagasCallsAtTheSameTime(t *testing.T) {
	for name, open := range stockDBOpeners {
		t.Run(name, func(t *testing.T) {
			db := open(t)
			do, undo := stockStep().idempotent(db)
			together := func(calls ...func(context.Context, Taking) error) {
				var running sync.WaitGroup
				for _, call := range calls {
					running.Go(func() {
						for end := time.Now().Add(time.Minute); time.Now().Before(end); {
							if err := call(t.Context(), Taking{Order: 1, Item: "lamp", Quantity: 3}); err == nil {
								return
							}
						}
						t.Error("fails for ever")
					})
				}
				running.Wait()
			}
			together(do, do, do, do)
			assert.EqualValues(t, 7, countLamps(t, db))
			together(undo, undo, undo, undo)
			assert.EqualValues(t, 10, countLamps(t, db))
		})
	}
}
