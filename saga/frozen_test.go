package saga_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// inEachServer runs a test on the databases that have row locks. The lease is short only to save time.
func inEachServer(t *testing.T, test func(t *testing.T, f *fleet)) {
	t.Parallel()
	for name, dsn := range map[string]func(testing.TB) string{"postgresql": testenv.PostgreSQL, "mysql": testenv.MySQL, "mariadb": testenv.MariaDB} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			driver := "mysql"
			if name == "postgresql" {
				driver = "pgx"
			}
			f := newFleetOn(t, driver, dsn(t))
			f.lease = 2 * time.Second
			test(t, f)
		})
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, 45*time.Second, 20*time.Millisecond, what) // shorter than InnoDB's lock wait timeout
}

// leaveOrder starts an order, and returns its ID once the order is waiting for its signal.
func (r *replica) leaveOrder() string {
	id := r.startWaiting()
	eventually(r.f.t, "the order waits", func() bool {
		s, err := r.Get(r.f.t.Context(), id)
		return err == nil && len(s.States) == 2
	})
	return id
}

// finishes checks that a replica takes an order over and ships it.
func (r *replica) finishes(id string) {
	t := r.f.t
	ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
	defer cancel()
	require.NoError(t, r.Signal(ctx, id, "packed", 1, saga.SignalOptions{}))
	eventually(t, "the order is taken over", func() bool { return r.f.status(id) == protocol.StatusCommitted })
}

func TestAReplicaThatFreezesInAWriteIsTakenOver(t *testing.T) {
	inEachServer(t, func(t *testing.T, f *fleet) {
		a, b := f.open("a"), f.open("b")
		mustRecover(t, a.Engine, 0)
		id := a.leaveOrder()
		mustRecover(t, b.Engine, 0)
		frozen := make(chan struct{})
		thawed := make(chan struct{})
		freeze := sync.OnceFunc(func() { close(frozen) })
		thaw := sync.OnceFunc(func() { close(thawed) })
		defer thaw()
		a.tap.watch(func(statement string) {
			if statement == "COMMIT" {
				freeze()
			}
			select {
			case <-frozen:
				<-thawed
			default:
			}
		})
		<-frozen
		b.finishes(id)
		thaw()
		eventually(t, "the replica rejoins", func() bool { return a.logged.count("was considered dead") > 0 })
		assert.Equal(t, []string{"charge", "ship"}, f.called())
	})
}

// If a proxy refuses the timeouts of the log's transactions, a frozen process keeps its locks. These locks must delay
// only its own sagas.
func TestLastingLocksDelayOnlyTheirOwnSagas(t *testing.T) {
	inEachServer(t, func(t *testing.T, f *fleet) {
		frozen := f.open("frozen")
		dead := f.open("dead")
		b := f.open("b")
		ofFrozen := frozen.leaveOrder()
		ofDead := dead.leaveOrder()
		frozen.kill()
		dead.kill()
		tx, err := f.db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		defer func() { _ = tx.Rollback() }()
		_, err = tx.Exec("UPDATE qiao_saga_node SET alive_until = 1 WHERE node = 'frozen'")
		require.NoError(t, err)
		const duplicates = 3
		var retried sync.WaitGroup
		for n := range duplicates { // callers use another replica to retry the starts that the frozen replica has not committed
			key := fmt.Sprint("key ", n)
			_, err = tx.Exec(fmt.Sprintf("INSERT INTO seata_state_machine_inst (id, machine_id, tenant_id, business_key, gmt_started, gmt_updated) "+
				"VALUES ('%d', 'm', '000001', '%s', CURRENT_TIMESTAMP, CURRENT_TIMESTAMP)", n, key))
			require.NoError(t, err)
			retried.Go(func() {
				_, err := starts["code"](t.Context(), b, saga.StartOptions{BusinessKey: key})
				assert.NoError(t, err)
			})
		}
		retried.Go(func() { _, _ = b.Recover(t.Context()) })

		eventually(t, "the lock is logged", func() bool { return b.logged.count("take over from frozen") > 0 })
		b.finishes(ofDead)
		for range 10 {
			id := b.start("machine")
			eventually(t, "a new order ends", func() bool { return f.status(id) == protocol.StatusCommitted })
		}
		backlog, err := sagalog.ReadBacklog(t.Context(), sagalog.Config{DB: f.db})
		require.NoError(t, err)
		assert.Equal(t, 1, backlog.Unowned)

		require.NoError(t, tx.Rollback())
		retried.Wait()
		b.finishes(ofFrozen)
	})
}

func TestTheLoserOfARestartLearnsThatItIsTaken(t *testing.T) {
	inEachServer(t, func(t *testing.T, f *fleet) {
		a, b := f.open("a"), f.open("b")
		id := a.start("code")
		eventually(t, "the order ends", func() bool { return f.status(id) == protocol.StatusCommitted })
		log, err := b.store.Load(t.Context(), id)
		require.NoError(t, err)
		restart := func(r *replica, later time.Duration) error {
			i := *log.Instance
			i.Updated = i.Updated.Add(later)
			return r.store.Write(t.Context(), &machine.Batch{Restart: &i, Before: log.Instance.Updated})
		}

		lost := make(chan error, 1)
		var overtaken sync.Once
		a.tap.watch(func(statement string) {
			if statement == "COMMIT" {
				overtaken.Do(func() {
					go func() { lost <- restart(b, 2*time.Second) }()
					time.Sleep(300 * time.Millisecond) // let the other restart run until it blocks on a lock
				})
			}
		})
		errs := errors.Join(restart(a, time.Second), <-lost)
		assert.ErrorIs(t, errs, sagalog.ErrTaken)
		assert.NotErrorIs(t, errs, sagalog.ErrExists)
	})
}
