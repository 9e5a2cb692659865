package qiao_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Two clicks find their key free, so the second waits in its INSERT. When the first rolls back, the second inherits a lock
// on the gap behind the claim of another customer.
func TestUnderXAACallThatWaitedForItsKeyBlocksNoOtherResult(t *testing.T) {
	for name, database := range map[string]func(testing.TB) string{"MariaDB": testenv.MariaDB, "MySQL": testenv.MySQL} {
		t.Run(name, func(t *testing.T) {
			coordinator, cfg := servertest.Start(t), qiao.DBConfig{Driver: "mysql", DSN: database(t), Mode: datasource.XA}
			s, replica := startOrders(t, coordinator, cfg), startOrders(t, coordinator, cfg)
			keys := []string{"a", "b"}
			slices.SortFunc(keys, func(a, b string) int { return strings.Compare(digestOf(a), digestOf(b)) })
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			await := func(event chan struct{}) {
				select {
				case <-event:
				case <-ctx.Done():
				}
			}
			foundFree, taken, takenAgain, otherDone := make(chan struct{}), make(chan struct{}), make(chan struct{}), make(chan struct{})
			hook := tm.Hook{BeforeBegin: func(context.Context, tm.Info) { close(foundFree); await(taken) }}
			second, err := qiao.SetupOnceWith[int64](ctx, replica.App, replica.db, qiao.OnceConfig{Options: qiao.Options{Name: "place-order", Hooks: []tm.Hook{hook}}})
			require.NoError(t, err)

			var click sync.WaitGroup
			defer click.Wait()
			defer close(otherDone)
			_, err = s.once.Run(ctx, keys[0], func(context.Context) (int64, error) {
				click.Go(func() {
					_, err := second.Run(ctx, keys[1], func(context.Context) (int64, error) {
						close(takenAgain)
						await(otherDone) // It waits for a row of the other customer, in another database.
						return 2, nil
					})
					assert.NoError(t, err)
				})
				await(foundFree)
				_, err := s.once.Run(ctx, keys[1], func(context.Context) (int64, error) {
					close(taken)
					awaitBlockedClaim(t, s.db)
					return 0, errDeclined
				})
				assert.ErrorIs(t, err, errDeclined)
				await(takenAgain)
				return 1, nil
			})
			require.NoError(t, err)
		})
	}
}

// awaitBlockedClaim waits until an INSERT into qiao_once has run for a second, which means that it waits for a lock.
func awaitBlockedClaim(t *testing.T, db *sql.DB) {
	const query = "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND time >= 1 AND info LIKE 'INSERT INTO qiao_once%'"
	assert.Eventually(t, func() bool { return db.QueryRow(query).Scan(new(int)) == nil }, 10*time.Second, 10*time.Millisecond)
}

func TestUnderXARepeatsOfAKeyHoldNoConnection(t *testing.T) {
	for driver, database := range map[string]func(testing.TB) string{"mysql": testenv.MariaDB, "pgx": testenv.PostgreSQL} {
		t.Run(driver, func(t *testing.T) {
			coordinator, cfg := servertest.Start(t), qiao.DBConfig{Driver: driver, DSN: database(t), Mode: datasource.XA}
			s, replica := startOrders(t, coordinator, cfg), startOrders(t, coordinator, cfg)
			replica.db.SetMaxOpenConns(1)
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			var repeat sync.WaitGroup
			defer repeat.Wait()
			_, err := s.once.Run(ctx, "order-1", func(context.Context) (int64, error) {
				repeat.Go(func() {
					id, err := replica.once.Run(ctx, "order-1", replica.insert)
					assert.NoError(t, err)
					assert.EqualValues(t, 4711, id)
				})
				for i := range 5 {
					if _, err := replica.once.Run(ctx, fmt.Sprint("unrelated-", i), replica.insert); err != nil {
						return 0, err
					}
				}
				return 4711, nil
			})
			require.NoError(t, err)
			repeat.Wait()
			var others int
			require.NoError(t, s.db.QueryRow("SELECT count(*) FROM qiao_once WHERE part > 1").Scan(&others))
			assert.Zero(t, others, "only claims and results are committed")
		})
	}
}
