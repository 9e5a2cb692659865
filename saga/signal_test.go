package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// signalMany sends a saga n signals that it receives one by one, and n other signals that pile up in the meantime.
func signalMany(t *testing.T, store sagalog.Store, n int) {
	e := openEngine(t, saga.Config{Store: store})
	got := make(chan int, 2*n)
	id := starter(t, e, 0, func(c *saga.Context, _ int) (int, error) {
		for _, name := range []string{"now", "later"} {
			for range n {
				v, _ := saga.Await[int](c, name, 0)
				got <- v
			}
		}
		return 0, nil
	})()
	for i := range n {
		require.NoError(t, e.Signal(t.Context(), id, "later", i, saga.SignalOptions{}))
		require.NoError(t, e.Signal(t.Context(), id, "now", i, saga.SignalOptions{}))
		require.Equal(t, i, <-got)
	}
	for i := range n {
		require.Equal(t, i, <-got)
	}
	require.NoError(t, e.Close(t.Context()))
}

func assertSignalsAreLinear(t *testing.T, store sagalog.Store, counter func() uint64) {
	cost := func(n int) uint64 {
		before := counter()
		signalMany(t, store, n)
		return counter() - before
	}
	small, large := cost(10), cost(100)
	t.Logf("20 signals cost %d, 200 cost %d", small, large)
	assert.Less(t, large, 20*small)
}

func TestSignalsAllocateLinearly(t *testing.T) {
	for name, store := range stores(t) {
		t.Run(name, func(t *testing.T) {
			assertSignalsAreLinear(t, store, func() uint64 {
				var m runtime.MemStats
				runtime.ReadMemStats(&m)
				return m.TotalAlloc
			})
		})
	}
}

func TestSignalsReadLinearly(t *testing.T) {
	db, err := sql.Open("mysql", testenv.MariaDB(t))
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	db.SetMaxOpenConns(2) // the writer keeps one connection, so all reads share the other session
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Lease: time.Hour})
	require.NoError(t, err)
	defer func() { require.NoError(t, store.Close()) }()
	// Add many rows, because the optimizer scans a small table regardless of its indexes.
	_, err = db.Exec("INSERT INTO seata_state_inst (id, machine_inst_id, name, gmt_started, status) " +
		"SELECT seq, seq, 'other', NOW(), 'SU' FROM seq_1_to_5000")
	require.NoError(t, err)
	signalMany(t, store, 1)
	assertSignalsAreLinear(t, uncancelled{store}, func() (rows uint64) {
		require.NoError(t, db.QueryRow("SHOW SESSION STATUS LIKE 'Rows_read'").Scan(new(string), &rows))
		return rows
	})
}

// uncancelled is a store whose queries for signals are not canceled, so that Close does not end their database session.
type uncancelled struct{ *sagalog.SQL }

func (uncancelled) ReadsSignalsFor(sagalog.Store) bool { return true }

func (s uncancelled) SignalsNamed(ctx context.Context, ids, names []string) ([]*machine.Row, error) {
	return s.SQL.SignalsNamed(context.WithoutCancel(ctx), ids, names)
}

func TestASignalToASagaThatHasEnded(t *testing.T) {
	for _, store := range stores(t) {
		for _, failure := range []error{nil, errors.New("sold out")} {
			for _, undo := range []func(context.Context, int) error{nil,
				func(context.Context, int) error { return nil }, func(context.Context, int) error { return errRefused }} {
				e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
				id := starter(t, e, 0, func(c *saga.Context, _ int) (int, error) {
					_, _ = saga.Step(c, "charge", func(context.Context) (int, error) { return 0, nil }, undo)
					return 0, failure
				})()
				_, err := e.Wait(t.Context(), id)
				require.NoError(t, err)
				for _, key := range []string{"", "key"} {
					assert.ErrorIs(t, e.Signal(t.Context(), id, "paid", 70, saga.SignalOptions{Key: key}), saga.ErrEnded)
				}
			}
		}
	}
}

// decoding is a store wrapper that transforms the data that it reads, as an encrypting store would.
type decoding struct{ *sagalog.Memory }

func (s decoding) Signals(ctx context.Context, ids []string) ([]*machine.Row, error) {
	rows, err := s.Memory.Signals(ctx, ids)
	for _, r := range rows {
		r.Input = "70"
	}
	return rows, err
}

func TestSignalsAreReadThroughAWrapperOfTheStore(t *testing.T) {
	e := openEngine(t, saga.Config{Store: decoding{sagalog.NewMemory()}})
	id := starter(t, e, 0, func(c *saga.Context, _ int) (int, error) { return saga.Await[int](c, "paid", 0) })()
	require.NoError(t, e.Signal(t.Context(), id, "paid", "encoded", saga.SignalOptions{}))
	ended, err := e.Wait(t.Context(), id)
	require.NoError(t, err)
	assert.Equal(t, machine.Succeeded, ended.Status)
}
