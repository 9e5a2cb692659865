package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// change returns the function of a step or compensation that adds n to the frozen amount.
func change(n int) func(context.Context, *sql.Tx) error {
	return func(_ context.Context, tx *sql.Tx) error { return add(n)(tx) }
}

// changeAndFail changes the amount and then fails, so the change must be rolled back.
func changeAndFail(_ context.Context, tx *sql.Tx) error {
	return errors.Join(add(1000)(tx), errBusiness)
}

func TestStepAndCompensationActOnce(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		ctx := t.Context()
		require.ErrorIs(t, f.Step(ctx, "a", "charge", changeAndFail), errBusiness)
		for range 2 {
			require.NoError(t, f.Step(ctx, "a", "charge", change(5)))
			require.Equal(t, 5, frozen(t, db))
		}
		require.ErrorIs(t, f.Compensate(ctx, "a", changeAndFail), errBusiness)
		for range 2 {
			require.NoError(t, f.Compensate(ctx, "a", change(-5)))
			require.NoError(t, f.Compensate(ctx, "late", change(-7)))
			require.ErrorIs(t, f.Step(ctx, "a", "charge", change(5)), fence.ErrSuspended)
			require.ErrorIs(t, f.Step(ctx, "late", "charge", change(7)), fence.ErrSuspended)
			require.Zero(t, frozen(t, db))
		}
	})
}

func TestStepKeysOfAnyFormAreDistinct(t *testing.T) {
	long := strings.Repeat("k", 100_000)
	keys := []string{"e", "E", "é", "e ", "\x00\xff'?@", long + "1", long + "2", "e:undo"}
	name := strings.Repeat("é", 100)
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		for range 2 {
			for _, key := range keys {
				require.NoError(t, f.Step(t.Context(), key, name, change(1)))
			}
		}
		require.Equal(t, len(keys), frozen(t, db))
		for _, key := range keys {
			require.NoError(t, f.Compensate(t.Context(), key, change(-1)))
		}
		require.Zero(t, frozen(t, db))
	})
}

func TestWrongStepKeysAreRefused(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		ctx := t.Context()
		require.NoError(t, f.Step(ctx, "order:1", "charge", change(1)))
		assert.ErrorContains(t, f.Step(ctx, "", "charge", change(10)), "Idempotency-Key")
		assert.ErrorContains(t, f.Step(ctx, "order:1", "reserve", change(10)), `already used for the step "charge"`)
		assert.ErrorContains(t, f.Compensate(ctx, "", change(10)), "Qiao-Saga-Compensates")
		assert.ErrorContains(t, f.Compensate(ctx, "order:1:undo", change(10)), "Qiao-Saga-Compensates")
		assert.Equal(t, 1, frozen(t, db))
	})
}

// A later release must find the records that this one writes.
func TestStepRecordFormat(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		const sha256OfABC = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
		insert(t, db, []string{record("saga-step/"+sha256OfABC, 0, "saga-step/charge", 1, time.Hour)})
		f := newFence(t, db)
		require.NoError(t, f.Step(t.Context(), "abc", "charge", change(10)))
		require.NoError(t, f.Compensate(t.Context(), "abc", change(-1)))
		assert.Equal(t, -1, frozen(t, db))
	})
}

// concurrently calls fn in six goroutines and waits for them.
func concurrently(fn func(i int)) {
	var wg sync.WaitGroup
	for i := range 6 {
		wg.Go(func() { fn(i) })
	}
	wg.Wait()
}

func TestConcurrentStepsAndCompensationsActOnce(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		for n := range 20 {
			key := fmt.Sprint("order:", n)
			// The first call fails while the others wait for its record, which makes them deadlock on MySQL.
			var calls atomic.Int32
			charge := func(ctx context.Context, tx *sql.Tx) error {
				if calls.Add(1) == 1 {
					return changeAndFail(ctx, tx)
				}
				return change(1)(ctx, tx)
			}
			concurrently(func(int) {
				if err := f.Step(t.Context(), key, "charge", charge); !errors.Is(err, errBusiness) {
					assert.NoError(t, err)
				}
			})
			require.Equal(t, 1, frozen(t, db))
			require.EqualValues(t, 2, calls.Load())
			concurrently(func(int) { assert.NoError(t, f.Compensate(t.Context(), key, change(-1))) })
			require.Zero(t, frozen(t, db))
		}
	})
}

func TestStepsRaceWithTheirCompensations(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		for n := range 30 {
			key := fmt.Sprint("order:", n)
			concurrently(func(i int) {
				if (i+n)%2 == 0 {
					assert.NoError(t, f.Compensate(t.Context(), key, change(-1)))
				} else if err := f.Step(t.Context(), key, "charge", change(1)); err != nil {
					assert.ErrorIs(t, err, fence.ErrSuspended)
				}
			})
			require.Zero(t, frozen(t, db))
		}
	})
}

func TestStepRecordsAreDeletedOnlyOnRequest(t *testing.T) {
	const year = 365 * 24 * time.Hour
	onEachDatabase(t, func(t *testing.T, db *sql.DB) {
		f := newFence(t, db)
		ctx := t.Context()
		fence.GuardCall(f, fence.Call[int, int]{Name: "charge"})
		for _, key := range []string{"refunded", "never refunded"} {
			require.NoError(t, f.Step(ctx, key, "charge", change(1)))
		}
		_, err := db.Exec("UPDATE tcc_fence_log SET gmt_modified = '2001-01-01 00:00:00.000'")
		require.NoError(t, err)

		deleted, err := f.Clean(ctx, time.Hour)
		require.NoError(t, err)
		require.Zero(t, deleted)
		deleted, err = f.CleanCalls(ctx, time.Hour, func(context.Context, string) (bool, error) { return true, nil })
		require.NoError(t, err)
		require.Zero(t, deleted, "a step is not a call, even if it has the name of one")
		_, err = f.CleanSteps(ctx, 0)
		require.ErrorContains(t, err, "keep is 0s")
		require.NoError(t, f.Compensate(ctx, "refunded", change(-1)))
		require.Equal(t, 1, frozen(t, db), "a compensation works years later")

		require.NoError(t, f.Step(ctx, "recent", "charge", change(1)))
		insert(t, db, []string{record(branch(1).XID, 1, "freeze", 1, 2*year)})
		c := fence.StartCleaner(f, fence.CleanerConfig{KeepSteps: year})
		defer c.Close()
		require.Eventually(t, func() bool {
			var records int
			return db.QueryRow("SELECT COUNT(*) FROM tcc_fence_log").Scan(&records) == nil && records == 3
		}, time.Minute, 5*time.Millisecond)
		assert.Equal(t, 1, recorded(t, db, branch(1)), "a TCC branch is not a step")
		require.NoError(t, f.Step(ctx, "recent", "charge", change(1)))
		require.ErrorIs(t, f.Step(ctx, "refunded", "charge", change(1)), fence.ErrSuspended)
		assert.Equal(t, 2, frozen(t, db))
	})
}
