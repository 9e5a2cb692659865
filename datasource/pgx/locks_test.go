package qiaopgx_test

import (
	"cmp"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/rm"
)

// takers returns four functions that each take one unit of item 1: with a statement or a batch, on the pool or in a
// transaction.
func (s *shop) takers() []func(context.Context) error {
	statement := func(ctx context.Context, db querier) error {
		return db.QueryRow(ctx, take+" RETURNING id", 1).Scan(new(int))
	}
	batch := func(ctx context.Context, db querier) error {
		var b pgx.Batch
		b.Queue(take, 1)
		b.Queue("SELECT 1")
		results := db.SendBatch(ctx, &b)
		defer results.Close() // sqlc's code ignores this error too
		return errOf(results.Exec())
	}
	var all []func(context.Context) error
	for _, work := range []func(context.Context, querier) error{statement, batch} {
		all = append(all, func(ctx context.Context) error { return work(ctx, s.pool) }, func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error { return work(ctx, tx) })
		})
	}
	return all
}

// The transaction that holds the lock on the hot row needs a connection again while all other transactions wait for
// that lock.
func TestHotRowOnSmallPool(t *testing.T) {
	s := newShop(t, datasource.Config{MaxConns: 2}, nil)
	var running sync.WaitGroup
	for i := range 16 {
		running.Go(func() {
			for _, outcome := range []error{nil, errRollBack, nil} {
				assert.ErrorIs(t, s.global(func(ctx context.Context) error {
					return cmp.Or(s.takers()[i%4](ctx), errOf(s.pool.Exec(ctx, take, 2)), outcome)
				}), outcome)
			}
		})
	}
	running.Wait()
	assert.Equal(t, "{68,68,100}", s.text("SELECT array_agg(stock ORDER BY id) FROM item"))
}

// A later statement keeps its connection while it waits, so not all connections may go to such transactions.
func TestHotRowAfterAnotherStatement(t *testing.T) {
	s := newShop(t, datasource.Config{MaxConns: 3}, nil)
	var running sync.WaitGroup
	for range 16 {
		running.Go(func() {
			assert.NoError(t, s.global(func(ctx context.Context) error {
				readAndTake := func(item int) error {
					return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
						return cmp.Or(errOf(tx.Exec(ctx, "SELECT stock FROM item WHERE id = 3")), errOf(tx.Exec(ctx, take, item)))
					})
				}
				return cmp.Or(readAndTake(1), readAndTake(2))
			}))
		})
	}
	running.Wait()
	assert.Equal(t, "{84,84,100}", s.text("SELECT array_agg(stock ORDER BY id) FROM item"))
}

func TestWaitsThatFail(t *testing.T) {
	s := newShop(t, datasource.Config{MaxConns: 1, LockWait: 100 * time.Millisecond}, nil)
	require.NoError(t, s.global(func(ctx context.Context) error {
		s.ok(s.pool.Exec(ctx, take, 1))
		for _, taker := range s.takers() {
			assert.ErrorIs(t, s.global(taker), rm.ErrLockConflict)
			assert.ErrorIs(t, taker(datasource.WithGlobalLocks(datasource.AllowLocal(t.Context()))), rm.ErrLockConflict)
			assert.Error(t, s.global(func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, 40*time.Millisecond)
				defer cancel()
				return taker(ctx)
			}))
		}
		return nil
	}))
	assert.Equal(t, "99", s.text("SELECT stock FROM item WHERE id = 1"))
}

func TestAcquiredWaiterYieldsToHolder(t *testing.T) {
	s := newShop(t, datasource.Config{MaxConns: 1}, nil)
	waited := make(chan error, 1)
	require.NoError(t, s.global(func(ctx context.Context) error {
		s.ok(s.pool.Exec(ctx, take, 1))
		c, err := s.pool.Acquire(t.Context())
		require.NoError(t, err)
		go func() {
			defer c.Release()
			waited <- s.global(func(ctx context.Context) error { return errOf(c.Exec(ctx, take, 1)) })
		}()
		return errOf(s.pool.Exec(ctx, take, 2))
	}))
	assert.ErrorIs(t, <-waited, rm.ErrDeadlock)
}
