package coordinator

import (
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// requireFailing checks the number and age of the failing transactions. The age may be off by the seconds that a
// response or a poll takes.
func (b *bench) requireFailing(count int, age time.Duration) {
	b.t.Helper()
	synctest.Wait()
	s := b.c.Stats()
	require.Equal(b.t, count, s.Failing)
	require.InDelta(b.t, age.Seconds(), s.FailingFor.Seconds(), 20)
}

func refuse(o *receivedRequest) {
	if _, commits := o.message.(*protocol.BranchCommit); commits {
		o.answer(o.result(protocol.BranchPhaseTwoCommitFailedRetryable), nil)
	} else {
		o.answer(o.result(protocol.BranchPhaseTwoRollbackFailedRetryable), nil)
	}
}

var failures = map[string]func(*receivedRequest){
	"error":     refuse,
	"silence":   func(*receivedRequest) {},
	"no client": func(o *receivedRequest) { o.answer(nil, errors.New("no client")) },
}

func TestFailingPhaseTwoHasAnAge(t *testing.T) {
	cfg := Config{PollEvery: time.Second}
	for name, failure := range failures {
		t.Run(name, func(t *testing.T) {
			inBubble(t, cfg, func(t *testing.T, b *bench) {
				b.rms.answerWith(failure)
				var xids []string
				for _, mode := range []protocol.BranchType{protocol.TypeTCC, protocol.TypeAT, protocol.TypeXA} {
					xids = append(xids, b.begin(time.Hour))
					b.register(xids[len(xids)-1], mode, "db", "")
				}
				time.Sleep(10 * time.Minute) // the time before the decision does not count as failing
				b.requireFailing(0, 0)
				b.ask(java, commitOf(xids[0]))
				b.ask(java, commitOf(xids[1]))
				b.ask(java, rollbackOf(xids[2]))
				time.Sleep(10 * time.Minute)
				b.requireFailing(3, 10*time.Minute)

				b.c.Close()
				require.Zero(t, b.c.Stats().Over().Failing, "a former leader")
				again := cfg
				again.Sole = b.c.cfg.Sole
				b.c = b.node(again)
				time.Sleep(2 * time.Second)
				b.requireFailing(3, 10*time.Minute)

				require.NoError(t, b.c.Operate(t.Context(), xids[0], operator.Action{Kind: operator.Stop, Reason: "repair"}, "here"))
				for _, x := range xids[1:] {
					b.c.Act(x, operator.Action{Kind: operator.Retry, Reason: "perhaps now"}, "here", func(error) {})
				}
				time.Sleep(time.Minute)
				b.requireFailing(2, 11*time.Minute)

				b.rms.answerWith((*receivedRequest).done)
				time.Sleep(time.Minute)
				b.requireFailing(0, 0)
			})
		})
	}
}

// The nodes of a shared store take turns in retrying a transaction. A node is not notified when another node ends the
// transaction.
func TestNodesOfAStoreCountEachFailureOnce(t *testing.T) {
	cfg := Config{PollEvery: time.Second}
	withSharedStore(t, cfg, func(t *testing.T, b *bench) {
		b.rms.answerWith(refuse)
		x := b.begin(time.Minute)
		b.register(x, protocol.TypeTCC, "db", "")
		b.ask(java, commitOf(x))
		time.Sleep(10 * time.Minute)

		first := b.c
		first.Close() // so that the other node makes every retry
		other := cfg
		other.Address = "10.0.0.2:8091"
		b.c = b.node(other)
		time.Sleep(time.Minute)
		require.Zero(t, first.Stats().Failing)
		b.requireFailing(1, 11*time.Minute)

		s, err := b.store.Load(t.Context(), x)
		require.NoError(t, err)
		end := &storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: math.MaxInt64}
		require.NoError(t, b.store.Store.Apply(t.Context(), &storage.Batch{XID: x, Revision: s.Revision, Finish: end}))
		time.Sleep(35 * time.Second)
		b.requireFailing(0, 0)
		time.Sleep(time.Minute)
		require.Zero(t, b.c.failing.size.Load(), "it is forgotten")
	})
}

// sagaEngines simulates resource managers that also respond to inquiries.
type sagaEngines struct {
	*managers
	waits, advances atomic.Bool
	// delay is how long the response to an inquiry takes.
	delay                time.Duration
	asked, running, peak atomic.Int64
}

func (e *sagaEngines) Inquire(ext.Inquiry, string) ext.Report {
	e.asked.Add(1)
	if n := e.running.Add(1); n > e.peak.Load() {
		e.peak.Store(n)
	}
	defer e.running.Add(-1)
	time.Sleep(e.delay)
	if e.waits.Load() {
		return ext.Report{Busy: true, Awaits: "the signal paid"}
	}
	return ext.Report{Busy: true, Advances: e.advances.Load()}
}

// withEngines replaces the coordinator by a new coordinator whose Dispatcher supports inquiries.
func (b *bench) withEngines(delay time.Duration) *sagaEngines {
	e := &sagaEngines{managers: b.rms, delay: delay}
	b.c.Close()
	cfg := b.c.cfg
	cfg.Dispatcher = e
	cfg.Spawn = nil
	var err error
	b.c, err = New(b.t.Context(), cfg)
	require.NoError(b.t, err)
	require.NoError(b.t, b.c.Start(b.t.Context()))
	return e
}

func (b *bench) beginSaga() string {
	x := b.begin(20 * 24 * time.Hour)
	b.register(x, protocol.TypeSaga, "order#reserve", "")
	return x
}

func (b *bench) report(x string, s protocol.GlobalStatus) {
	b.ask(java, &protocol.GlobalReport{Global: protocol.Global{XID: x}, Status: s})
}

func TestResumedSagaThatWaitsDoesNotFail(t *testing.T) {
	for name, failure := range failures {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Config{PollEvery: time.Second}, func(t *testing.T, b *bench) {
				e := b.withEngines(0)
				b.rms.answerWith(failure)
				x := b.beginSaga()
				b.report(x, protocol.StatusCommitRetrying)
				time.Sleep(10 * time.Minute)
				b.requireFailing(1, 10*time.Minute)

				e.waits.Store(true)
				time.Sleep(time.Minute)
				unanswered := b.c.Stats().Unanswered
				time.Sleep(10 * time.Minute)
				b.requireFailing(0, 0)
				require.Equal(t, unanswered, b.c.Stats().Unanswered)
				require.Empty(t, b.c.Trouble().Away)

				e.waits.Store(false) // the saga's next step fails
				time.Sleep(5 * time.Minute)
				require.InDelta(t, 5*60-25, b.c.Stats().FailingFor.Seconds(), 25, "the wait is no part of the age")

				e.waits.Store(true) // a saga that must roll back counts as failing even while it waits
				b.report(x, protocol.StatusRollbackRetrying)
				time.Sleep(5 * time.Minute)
				require.Equal(t, 1, b.c.Stats().Failing)
			})
		})
	}
}

func TestResumedSagaThatAdvancesDoesNotFail(t *testing.T) {
	inBubble(t, Config{PollEvery: time.Second}, func(t *testing.T, b *bench) {
		e := b.withEngines(0)
		b.rms.answerWith(refuse)
		b.report(b.beginSaga(), protocol.StatusCommitRetrying)
		time.Sleep(10 * time.Minute)
		b.requireFailing(1, 10*time.Minute)
		e.advances.Store(true)
		time.Sleep(time.Minute)
		b.requireFailing(0, 0)
	})
}

func TestWaitingSagasCostNothing(t *testing.T) {
	inBubble(t, Config{PollEvery: time.Second}, func(t *testing.T, b *bench) {
		e := b.withEngines(0)
		for range 100 {
			b.beginSaga()
		}
		b.store.loaded()
		time.Sleep(10 * time.Minute)
		b.requireFailing(0, 0)
		require.Zero(t, b.store.loaded())
		require.Zero(t, e.asked.Load())
		require.Empty(t, b.c.failing.xids)
	})
}

func TestInquiriesOfRoundsAreBounded(t *testing.T) {
	inBubble(t, Config{PollEvery: time.Second}, func(t *testing.T, b *bench) {
		e := b.withEngines(4 * time.Second)
		b.rms.answerWith(refuse)
		for range 100 {
			b.report(b.beginSaga(), protocol.StatusCommitRetrying)
		}
		time.Sleep(12 * time.Second)
		b.requireFailing(100, 0)
		require.LessOrEqual(t, e.peak.Load(), int64(maxInquiries))
	})
}
