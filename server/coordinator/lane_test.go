package coordinator

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// Events that arrive for one transaction while the store is writing are combined into one Batch.
func TestWaitingEventsShareABatch(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		b.store.close()
		answers := make([]*answer, 51)
		for i := range answers {
			answers[i] = b.post(b.c, java, &protocol.BranchRegister{
				XID: xid, ResourceID: "db", LockKey: fmt.Sprintf("t:%d", i)}, nil)
			if i == 0 {
				synctest.Wait() // the first registration is at the store, so the others have to wait
			}
		}
		synctest.Wait()
		require.Zero(t, answers[0].times())
		b.store.open()
		synctest.Wait()

		ids := make(map[int64]bool)
		for _, a := range answers {
			r := a.message().(*protocol.BranchRegisterResult)
			require.Equal(t, protocol.ResultSuccess, r.Code)
			ids[r.BranchID] = true
		}
		require.Len(t, ids, len(answers))
		require.EqualValues(t, 3, b.c.Stats().Batches, "the begin, the first registration, the others")
	})
}

// A lock conflict fails only the registration that wants the locked row, not the other requests of the same Batch.
func TestLockConflictFailsAlone(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:7")
		xid := b.begin(time.Minute)
		b.store.close()
		var answers []*answer
		for i := range 10 {
			answers = append(answers, b.post(b.c, ours, &protocol.BranchRegister{
				XID: xid, ResourceID: "db", LockKey: fmt.Sprintf("t:%d", i)}, nil))
			synctest.Wait()
		}
		commit := b.post(b.c, java, commitOf(xid), nil)
		b.store.open()
		synctest.Wait()
		for i, a := range answers {
			r := a.message().(*protocol.BranchRegisterResult)
			if i != 7 {
				assert.Equal(t, protocol.ResultSuccess, r.Code, r.Message)
				continue
			}
			assert.Equal(t, protocol.ExceptionLockKeyConflict, r.Exception)
			assert.Contains(t, r.Message, holder)
			assert.Equal(t, holder, a.head()[protocol.HeadHolder])
		}
		assert.Equal(t, protocol.StatusCommitted, commit.message().(*protocol.GlobalCommitResult).Status)
		assert.EqualValues(t, 1, b.c.Stats().LockConflicts)
	})
}

// A client that holds locks in its database must not wait for a holder that is rolling back, because the rollback may
// need these locks.
func TestLockConflictFailsFastWhileTheHolderRollsBack(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:7")
		b.ask(java, rollbackOf(holder)) // the phase-two request gets no response
		for data, want := range map[string]protocol.ExceptionCode{
			`{"autoCommit":false}`:              protocol.ExceptionLockKeyConflictFailFast,
			`{"autoCommit":true}`:               protocol.ExceptionLockKeyConflict,
			`{"autoCommit":"nonsense"}`:         protocol.ExceptionLockKeyConflict,
			`{"skipCheckLock":true}`:            protocol.ExceptionLockKeyConflict,
			``:                                  protocol.ExceptionLockKeyConflict,
			`{"autoCommit":false, and nonsense`: protocol.ExceptionLockKeyConflict,
		} {
			a := b.ask(java, &protocol.BranchRegister{XID: b.begin(time.Minute), ResourceID: "db", LockKey: "t:7", ApplicationData: data})
			assert.Equal(t, want, a.message().(*protocol.BranchRegisterResult).Exception, data)
			assert.Nil(t, a.head(), "a Java client gets no head map of ours")
		}
	})
}

// Neither the reply nor a phase-two request is sent before the decision is durable.
func TestNothingLeavesBeforeItIsDurable(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		b.register(xid, protocol.TypeAT, "db", "t:1")
		b.store.close()
		a := b.ask(java, commitOf(xid))
		require.Zero(t, a.times())
		require.Empty(t, b.rms.taken())
		b.store.open()
		synctest.Wait()
		require.Equal(t, protocol.StatusCommitted, a.message().(*protocol.GlobalCommitResult).Status)
		require.Len(t, b.rms.taken(), 1)
	})
}

// If a decision cannot be stored, the reply says that the outcome is unknown, and no phase-two request is sent. The
// client may repeat its request.
func TestAFailedDecisionIsNoDecision(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		b.register(xid, protocol.TypeAT, "db", "t:1")
		b.store.onApply(func(*storage.Batch) error { return errors.New("disk on fire") })

		commit := b.ask(java, commitOf(xid)).message().(*protocol.GlobalCommitResult)
		require.Equal(t, protocol.ResultFailed, commit.Code)
		require.Equal(t, protocol.StatusFinished, commit.Status, "Java reads only the status, and 15 as an error")
		require.Contains(t, commit.Message, "disk on fire")
		rollback := b.ask(java, rollbackOf(xid)).message().(*protocol.GlobalRollbackResult)
		require.Equal(t, protocol.StatusUnKnown, rollback.Status)
		begin := b.ask(java, &protocol.GlobalBegin{}).message().(*protocol.GlobalBeginResult)
		require.Equal(t, protocol.ExceptionBeginFailed, begin.Exception)
		require.Empty(t, begin.XID)
		register := b.ask(java, &protocol.BranchRegister{XID: xid, ResourceID: "db"}).message().(*protocol.BranchRegisterResult)
		require.Equal(t, protocol.ExceptionBranchRegisterFailed, register.Exception)
		require.Zero(t, register.BranchID)
		require.Empty(t, b.rms.taken())

		b.store.onApply(nil)
		require.Equal(t, protocol.StatusBegin, b.status(xid))
		again := b.ask(java, commitOf(xid)).message().(*protocol.GlobalCommitResult)
		require.Equal(t, protocol.StatusCommitted, again.Status)
	})
}

// A client that waits for phase two learns the decision, even if the store fails afterwards.
func TestADecisionOutlivesTheStoresFailure(t *testing.T) {
	inBubble(t, shortTimes, func(t *testing.T, b *bench) {
		for want, decide := range map[protocol.GlobalStatus]func(xid string) protocol.Message{
			protocol.StatusCommitting: commitOf, protocol.StatusRollbacking: rollbackOf,
		} {
			xid := b.begin(time.Minute)
			b.register(xid, protocol.TypeTCC, "credit", "")
			decision := b.ask(java, decide(xid))
			b.store.onApply(func(*storage.Batch) error { return storage.ErrUnavailable })
			b.store.onLoad(func() error { return storage.ErrUnavailable })
			b.rms.taken()[0].done()
			time.Sleep(time.Second) // in the bubble's time
			synctest.Wait()
			require.Equal(t, 1, decision.times())
			result, _ := protocol.ResultOf(decision.message())
			require.Equal(t, protocol.ResultSuccess, result.Code, result.Message)
			switch m := decision.message().(type) {
			case *protocol.GlobalCommitResult:
				require.Equal(t, want, m.Status)
			case *protocol.GlobalRollbackResult:
				require.Equal(t, want, m.Status)
			}
			b.store.onApply(nil)
			b.store.onLoad(nil)
		}
	})
}

// A store that has resent a Batch may mistake the result of its first attempt for another node's change. If the
// transaction then cannot be loaded, the reply must not claim that nothing was written.
func TestADecisionThatMayHaveBeenMade(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		b.register(xid, protocol.TypeAT, "db", "t:1")
		b.store.onApply(func(batch *storage.Batch) error {
			b.store.onApply(nil)
			b.store.onLoad(func() error { return storage.ErrUnavailable })
			return errors.Join(b.store.Store.Apply(t.Context(), batch), storage.ErrMoved)
		})
		commit := b.ask(ours, commitOf(xid))
		require.Equal(t, protocol.ResultFailed, commit.message().(*protocol.GlobalCommitResult).Code)
		require.Equal(t, protocol.MaybeWritten, commit.head()[protocol.HeadStore])
		b.store.onLoad(nil)
		require.Equal(t, protocol.StatusAsyncCommitting, b.status(xid))
	})
}

// The reply must also not claim that nothing was written if the store fails while the requests of the same Batch are
// decided again.
func TestADecisionThatMayHaveBeenMadeBesideAReport(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		report := &protocol.BranchReport{XID: xid, BranchID: b.register(xid, protocol.TypeAT, "db", "t:1"), Status: protocol.BranchPhaseOneDone}
		b.store.close()
		b.post(b.c, java, report, nil)
		synctest.Wait() // what comes now is decided together
		commit := b.post(b.c, ours, commitOf(xid), nil)
		b.post(b.c, java, report, nil)
		b.store.onApply(func(batch *storage.Batch) error {
			b.store.onApply(func(*storage.Batch) error { return storage.ErrUnavailable })
			return errors.Join(b.store.Store.Apply(t.Context(), batch), storage.ErrMoved)
		})
		b.store.open()
		synctest.Wait()
		require.Equal(t, protocol.ResultFailed, commit.message().(*protocol.GlobalCommitResult).Code)
		require.Equal(t, protocol.MaybeWritten, commit.head()[protocol.HeadStore])
		require.Equal(t, protocol.StatusAsyncCommitting, b.status(xid))
		b.store.onApply(nil)
	})
}

// If the store refuses a registration, for example because it is full or a text is too long, the decision in the same
// Batch still succeeds.
func TestARefusedRegistrationIsAlone(t *testing.T) {
	for _, refusal := range []error{storage.ErrFull, storage.Unfit("the resource id is too long"), storage.ErrInvalidBatch} {
		inBubble(t, Config{}, func(t *testing.T, b *bench) {
			xid := b.begin(time.Minute)
			b.register(xid, protocol.TypeAT, "db", "t:1")
			b.store.onApply(func(x *storage.Batch) error {
				if len(x.Add) > 0 {
					return refusal
				}
				return nil
			})
			b.store.close()
			first := b.post(b.c, java, &protocol.BranchReport{XID: xid, BranchID: 1}, nil)
			register := b.post(b.c, java, &protocol.BranchRegister{XID: xid, ResourceID: "db"}, nil)
			commit := b.post(b.c, java, commitOf(xid), nil)
			b.store.open()
			synctest.Wait()
			require.Equal(t, protocol.ExceptionBranchTransactionNotExist, first.message().(*protocol.BranchReportResult).Exception)
			require.Equal(t, protocol.ResultFailed, register.message().(*protocol.BranchRegisterResult).Code)
			require.Equal(t, protocol.StatusCommitted, commit.message().(*protocol.GlobalCommitResult).Status)
		})
	}
}

// A Java coordinator on the same tables removes a branch without raising the revision. This node's cached state then
// contradicts the store, and must be loaded again.
func TestAContradictedStateIsLoadedAgain(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		report := &protocol.BranchReport{XID: xid, BranchID: b.register(xid, protocol.TypeAT, "db", "t:1"), Status: protocol.BranchPhaseOneDone}
		b.store.onApply(func(*storage.Batch) error { return storage.ErrInvalidBatch })
		require.Equal(t, protocol.ResultFailed, b.ask(java, report).message().(*protocol.BranchReportResult).Code)
		b.store.onApply(nil)
		b.store.loaded()
		require.Equal(t, protocol.ResultSuccess, b.ask(java, report).message().(*protocol.BranchReportResult).Code)
		require.NotZero(t, b.store.loaded())
	})
}

// Another node may change a transaction between this node's load and its write. This node then decides again from the
// current state.
func TestAnotherNodeIsFaster(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		other := b.node(Config{Address: "10.0.0.2:8091", WorkerID: 1})
		defer other.Close()
		xid := b.begin(time.Minute)
		late := make(chan protocol.Message, 1)
		b.store.onApply(func(*storage.Batch) error {
			b.store.onApply(nil)
			other.Handle(java, &protocol.BranchRegister{XID: xid, Type: protocol.TypeTCC, ResourceID: "credit"}, nil,
				func(m protocol.Message, _ map[string]string) { late <- m })
			r := (<-late).(*protocol.BranchRegisterResult)
			assert.Equal(t, protocol.ResultSuccess, r.Code)
			return nil
		})
		commit := b.ask(java, commitOf(xid))
		require.EqualValues(t, 1, b.c.Stats().Moved)
		require.Zero(t, commit.times(), "it was decided with the new branch, whose answer it waits for")
		orders := b.rms.taken()
		require.Len(t, orders, 1)
		orders[0].done()
		synctest.Wait()
		require.Equal(t, protocol.StatusCommitted, commit.message().(*protocol.GlobalCommitResult).Status)
	})
}

// The store's response to a registration is lost, and another node changes the transaction before the Batch is resent.
// The coordinator must recognize the stored branch as the requested branch.
func TestARegistrationThatMovedTheTransactionItself(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		other := b.node(Config{Address: "10.0.0.2:8091", WorkerID: 1})
		defer other.Close()
		xid := b.begin(time.Minute)
		b.store.onApply(func(batch *storage.Batch) error {
			b.store.onApply(nil)
			require.NoError(t, b.store.Store.Apply(t.Context(), batch))
			answered := make(chan protocol.Message, 1)
			other.Handle(java, &protocol.BranchRegister{XID: xid, Type: protocol.TypeTCC, ResourceID: "credit"}, nil,
				func(m protocol.Message, _ map[string]string) { answered <- m })
			<-answered
			return storage.ErrMoved
		})
		id := b.register(xid, protocol.TypeAT, "db", "t:1")
		state, err := b.store.Store.Load(t.Context(), xid)
		require.NoError(t, err)
		require.Len(t, state.Branches, 2)
		require.Equal(t, "db", state.Branch(id).ResourceID)
	})
}

// The coordinator gives up if the store keeps reporting that another node has changed the transaction.
func TestEndlessMovesEnd(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		b.store.onApply(func(*storage.Batch) error { return storage.ErrMoved })
		r := b.ask(java, commitOf(xid)).message().(*protocol.GlobalCommitResult)
		require.Equal(t, protocol.ResultFailed, r.Code)
		require.EqualValues(t, maxRevisionConflicts, b.c.Stats().Moved)
		b.store.onApply(nil)
	})
}

// A saga's client may end the saga in the same Batch as a decision that would send a phase-two request to its
// application. That request must not be sent.
func TestAFoldOrdersOnlyWhatItEndsWith(t *testing.T) {
	for reported, orders := range map[protocol.GlobalStatus]int{
		protocol.StatusRollbacked:       0,
		protocol.StatusCommitted:        1, // the report comes too late
		protocol.StatusCommitRetrying:   1,
		protocol.StatusRollbackRetrying: 1, // the rollback continues
		protocol.StatusBegin:            1, // the report is refused and changes nothing
	} {
		inBubble(t, Config{}, func(t *testing.T, b *bench) {
			begun := b.ask(java, &protocol.GlobalBegin{Name: "$Saga_order"}).message().(*protocol.GlobalBeginResult)
			b.store.close()
			first := b.post(b.c, java, &protocol.BranchRegister{XID: begun.XID, Type: protocol.TypeSaga, ResourceID: "app#group"}, nil)
			synctest.Wait()
			require.Zero(t, first.times())
			rollback := b.post(b.c, java, rollbackOf(begun.XID), nil)
			b.post(b.c, java, &protocol.GlobalReport{Global: protocol.Global{XID: begun.XID}, Status: reported}, nil)
			b.store.open()
			synctest.Wait()
			require.Len(t, b.rms.taken(), orders, "%s", reported)
			if reported == protocol.StatusRollbacked {
				require.Equal(t, reported, rollback.message().(*protocol.GlobalRollbackResult).Status)
			}
		})
	}
}
