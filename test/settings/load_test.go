package settings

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

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

const callers = 12

var errDeclined = errors.New("declined")

// together runs n concurrent callers, none of which may fail.
func together(t *testing.T, n int, call func(caller int) error) {
	t.Helper()
	errs := make([]error, n)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { errs[i] = call(i) })
	}
	all.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
}

// addEffect fails if the same work is done twice.
func addEffect(ctx context.Context, tx *sql.Tx, kind string, id int) error {
	_, err := tx.ExecContext(ctx, fmt.Sprintf("INSERT INTO effect VALUES ('%s', %d)", kind, id))
	return err
}

// repeatIfNotSerializable retries as every application must under PostgreSQL's SERIALIZABLE.
func repeatIfNotSerializable(call func() error) error {
	for {
		if err := call(); !sqlerr.Deadlock(err) || !strings.Contains(err.Error(), "read/write dependencies") {
			return err
		}
	}
}

// similarKeys are equal in MySQL's default collations.
var similarKeys = []string{"order-aB3x", "order-Ab3X", "order-áB3x", "order-aB3x "}

func (d *database) runFencedSteps(t *testing.T) {
	ctx := withPatience(t)
	open := map[string]func(*sql.DB, string) (*fence.Fence, error){"mysql": fence.New, "pgx": fence.NewPostgreSQL}[d.driver]
	f, err := open(d.open(t), "")
	require.NoError(t, err)
	for id, key := range similarKeys {
		together(t, callers/2, func(int) error {
			return repeatIfNotSerializable(func() error {
				return f.Step(ctx, key, "charge", func(ctx context.Context, tx *sql.Tx) error { return addEffect(ctx, tx, "step", id) })
			})
		})
		together(t, callers/2, func(int) error {
			return repeatIfNotSerializable(func() error {
				return f.Compensate(ctx, key, func(ctx context.Context, tx *sql.Tx) error { return addEffect(ctx, tx, "undo", id) })
			})
		})
	}
	assert.Equal(t, 2*len(similarKeys), d.count("effect WHERE kind IN ('step', 'undo')"))
	_, err = f.Clean(ctx, -time.Hour)
	require.NoError(t, err)
	assert.Zero(t, d.count("tcc_fence_log"))
}

func (d *database) applyMessages(t *testing.T) {
	ctx := withPatience(t)
	db := d.open(t)
	var box *outbox.Inbox
	for n, consumer := range []string{"billing", "billing "} {
		var err error
		box, err = outbox.OpenInbox(ctx, db, d.driver, consumer)
		require.NoError(t, err)
		together(t, callers, func(caller int) error {
			id := caller % len(similarKeys)
			return repeatIfNotSerializable(func() error {
				_, err := box.Apply(ctx, similarKeys[id], func(tx *sql.Tx) error { return addEffect(ctx, tx, "message", 10*n+id) })
				return err
			})
		})
	}
	assert.Equal(t, 2*len(similarKeys), d.count("effect WHERE kind = 'message'"))
	_, err := box.Clean(ctx, -time.Hour)
	require.NoError(t, err)
	assert.Equal(t, len(similarKeys), d.count("qiao_inbox"), "only the records of the other consumer remain")
}

// runTransactions places orders that each send a message. Every other order rolls back.
func (d *database) runTransactions(t *testing.T) {
	coordinator := testenv.Qiao(t, testenv.StoreFlags(t, d.storeDSN)...)
	ctx := withPatience(t)
	q, err := qiao.Connect(ctx, "shop", coordinator.Address())
	require.NoError(t, err)
	defer q.Close(ctx)
	db, err := q.OpenDB(ctx, d.driver, d.dsn)
	require.NoError(t, err)
	var sent atomic.Int64
	box, err := outbox.Setup(ctx, q, db, func(_ context.Context, messages []outbox.Message) error {
		sent.Add(int64(len(messages)))
		return nil
	})
	require.NoError(t, err)

	order := func(ctx context.Context, id int) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		return errors.Join(addEffect(ctx, tx, "order", id), box.Put(ctx, tx, outbox.Message{Topic: "orders"}), tx.Commit())
	}
	together(t, callers, func(id int) error {
		outcome := []error{nil, errDeclined}[id%2]
		err := repeatIfNotSerializable(func() error {
			return q.Run(ctx, "order", func(ctx context.Context) error { return errors.Join(order(ctx, id), outcome) })
		})
		if fmt.Sprint(err) == fmt.Sprint(outcome) {
			return nil
		}
		return err
	})
	for _, table := range []string{"undo_log WHERE log_status = 0", "qiao_outbox", "lock_table", "branch_table"} {
		require.Eventually(t, func() bool { return d.count(table) == 0 }, patience, 10*time.Millisecond, table)
	}
	assert.Equal(t, callers/2, d.count("effect WHERE kind = 'order'"))
	assert.EqualValues(t, callers/2, sent.Load())
	d.runOnce(t, q, db)
}

// runOnce repeats orders with similar keys, before and after the keys expire.
func (d *database) runOnce(t *testing.T, q *qiao.App, db *sql.DB) {
	ctx := withPatience(t)
	once, err := qiao.SetupOnce[int](ctx, q, db, "order")
	require.NoError(t, err)
	for round := range 2 {
		together(t, callers, func(caller int) error {
			key := caller % len(similarKeys)
			return repeatIfNotSerializable(func() error {
				got, err := once.Run(ctx, similarKeys[key], func(ctx context.Context) (int, error) {
					tx, err := db.BeginTx(ctx, nil)
					if err != nil {
						return 0, err
					}
					defer tx.Rollback()
					return key, errors.Join(addEffect(ctx, tx, "once", 10*round+key), tx.Commit())
				})
				if err == nil && got != key {
					return fmt.Errorf("key %d got the result of key %d", key, got)
				}
				return err
			})
		})
		assert.Equal(t, (round+1)*len(similarKeys), d.count("effect WHERE kind = 'once'"))
		d.exec("UPDATE qiao_once SET expires = 1")
	}
}

func TestADeadLetterIsDiscardedOnlyByItsOwnID(t *testing.T) {
	onEachServer(t, innoDB, func(t *testing.T, s server) {
		d := s.newDatabase(t)
		box, err := outbox.Open(t.Context(), d.admin, d.driver)
		require.NoError(t, err)
		for _, id := range similarKeys {
			require.NoError(t, box.Put(t.Context(), d.admin, outbox.Message{ID: id, Topic: "orders"}))
		}
		d.exec("UPDATE qiao_outbox SET set_aside = 1")
		discarded, err := box.Discard(t.Context(), similarKeys[0])
		require.NoError(t, err)
		assert.EqualValues(t, 1, discarded)
	})
}
