package alerts

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

var (
	logFails          = alert{"QiaoSagaLogFails", "shop", "repair the database of the saga log"}
	unowned           = alert{"QiaoSagasUnowned", "shop", "deploy a replica that has their code, or kill a frozen one"}
	unreported        = alert{"QiaoSagaEndsUnreported", "shop", "start the coordinator"}
	compensationFails = alert{"QiaoSagaCompensationFails", "shop", "repair its service"}
	// sagaFails is the alert that the resource manager's metrics fire when the commit or rollback of a saga fails.
	sagaFails = alert{"QiaoBranchesFail", "shop#default_tx_group", "the log of the application has the error"}
)

func TestCompensationsFail(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		r := w.startReplica("a", s)
		s.release.broken.Store(true)
		w.signal(r, w.startSagas(r, s), false)
		w.expect(phaseTwoFails, sagaFails, compensationFails)
		s.release.broken.Store(false)
		w.settle()
	})
}

func TestStepIsRetriedInVain(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		r := w.startReplica("a", s)
		s.reserve.broken.Store(true)
		ids := w.startSagas(r, s)
		w.expect(phaseTwoFails, sagaFails)
		s.reserve.broken.Store(false)
		w.pass(time.Minute)
		w.settle()
		w.requireStatus(ids, "CommitRetrying") // the sagas now wait for their signal
	})
}

func TestLogIsDown(t *testing.T) {
	for name, fault := range map[string]func(*replica){
		"it fails": func(r *replica) { r.pool.Fail("") },
		"it hangs": func(r *replica) { r.pool.Hang() },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				s := newShipping()
				r := w.startReplica("a", s)
				w.startSagas(r, s)
				fault(r)
				w.expect(logFails)
				r.pool.Heal()
				w.pass(2 * time.Minute)
			})
		})
	}
}

// postgresError is an error with a SQLSTATE.
type postgresError struct{ state, text string }

func (e postgresError) Error() string    { return e.text }
func (e postgresError) SQLState() string { return e.state }

// A replica that freezes inside a write does not release its sagas, and cannot be scraped. Its database locks keep
// other replicas from taking the sagas over. Package saga tests these locks on real databases. Here, the statement that
// would wait for them is made to fail.
func TestFrozenReplicaKeepsItsSagas(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		frozen := w.startReplica("a", s)
		healthy := w.startReplica("b", s)
		w.startSagas(frozen, s)
		healthy.pool.FailWith("UPDATE qiao_saga_node SET epoch", postgresError{"55P03", "lock timeout"})
		frozen.pool.Fail("")
		frozen.stop()
		w.expect(unowned)
		healthy.pool.Heal()
		w.pass(2 * time.Minute)
	})
}

func TestNoReplicaHasTheCode(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		old := w.startReplica("a", s)
		w.startSagas(old, s)
		w.startReplica("b")
		old.stop()
		w.expect(unowned)
		w.startReplica("c", s)
		w.pass(2 * time.Minute)
	})
}

func TestCoordinatorIsDownWhileSagasEnd(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		r := w.startReplica("a", s)
		ids := w.startSagas(r, s)
		w.server.Stop()
		w.signal(r, ids, true)
		w.expect(noServer, serverDown, unreported)
		w.server.Start()
		w.pass(2 * time.Minute)
		w.requireStatus(ids, "Committed")
	})
}

func TestCompensationsFailWhileTheCoordinatorIsDown(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		r := w.startReplica("a", s)
		ids := w.startSagas(r, s)
		w.server.Stop()
		s.release.broken.Store(true)
		w.signal(r, ids, false)
		w.expect(noServer, serverDown, unreported, compensationFails)
		s.release.broken.Store(false)
		w.server.Start()
		w.pass(2 * time.Minute)
		w.requireStatus(ids, "Rollbacked")
	})
}

// The rollback request is stored, but no replica has the code to carry it out.
func TestRollbackOfSagasThatNoReplicaRuns(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		old := w.startReplica("a", s)
		ids := w.startSagas(old, s)
		w.startReplica("b")
		old.stop()
		w.rollBack(ids)
		w.expect(phaseTwoFails, unowned)
		w.startReplica("c", s)
		w.settle()
		w.requireStatus(ids, "Rollbacked")
	})
}

func TestRollbackThroughAnyReplicaFiresNothing(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		ids := w.startSagas(w.startReplica("a", s), s)
		w.startReplica("b", s)
		w.startReplica("c", s)
		w.rollBack(ids)
		w.pass(time.Minute)
		w.requireStatus(ids, "Rollbacked")
		w.pass(5 * time.Minute)
	})
}

// The timeout of these sagas does not fit into the 32 bits of Seata's protocol.
func TestLongTimeOutFiresNothing(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		s.Timeout, s.paymentWait = month, month/2
		ids := w.startSagas(w.startReplica("a", s), s)
		w.pass(10 * time.Minute)
		w.requireStatus(ids, "Begin")
	})
}

func TestRepeatedStartFiresNothing(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		r := w.startReplica("a", s)
		once := saga.StartOptions{BusinessKey: "order 7"}
		first, err := s.Start(w.Context(), r.engine, 7, once)
		require.NoError(w, err)
		w.signal(r, []string{first.ID}, true)
		for range 7 {
			w.pass(time.Minute)
			_, err = s.Start(w.Context(), r.engine, 7, once)
			require.ErrorIs(w, err, sagalog.ErrExists)
		}
	})
}

// Recovery uses only a few connections, but other clients of the database may have taken all connections.
func TestTakeoverFindsNoConnections(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		old := w.startReplica("a", s)
		ids := w.startSagas(old, s)
		next := w.startReplica("b", s)
		next.pool.FailWith("", postgresError{"53300", "sorry, too many clients already"})
		old.stop()
		w.expect(logFails)
		next.pool.Heal()
		w.pass(2 * time.Minute)
		w.signal(next, ids, true)
		w.pass(time.Minute)
		w.requireStatus(ids, "Committed")
	})
}

// Some sagas reach their wait immediately, and others only after a retried commit has resumed them. A deployment then
// moves all sagas to another replica.
func TestWaitingSagasFireNothing(t *testing.T) {
	run(t, func(w *world) {
		s := newShipping()
		first := w.startReplica("a", s)
		waiting := w.startSagas(first, s)
		s.reserve.broken.Store(true)
		resumed := w.startSagas(first, s)
		s.reserve.broken.Store(false)
		w.startReplica("b", s)
		w.pass(8 * time.Minute)
		first.stop()
		w.pass(8 * time.Minute)
		w.requireStatus(waiting, "Begin")
		w.requireStatus(resumed, "CommitRetrying")
	})
}
