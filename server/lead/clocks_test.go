package lead

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/txn"
)

// fakeServices responds to the phase-two requests of all branches, unless it is down.
type fakeServices struct {
	t    *testing.T
	mu   sync.Mutex
	down bool
	// received maps each branch to the kind of phase-two request that it has received.
	received map[int64]string
}

func (s *fakeServices) Send(_, _ string, _ txn.Reach, order protocol.Message, _ time.Duration, done func(protocol.Message, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down {
		done(nil, errors.New("away"))
		return
	}
	var o protocol.BranchOrder
	var what string
	var answer protocol.Message
	switch m := order.(type) {
	case *protocol.BranchCommit:
		o = m.BranchOrder
		what = "commit"
		answer = &protocol.BranchCommitResult{BranchOutcome: outcome(o, protocol.BranchPhaseTwoCommitted)}
	case *protocol.BranchRollback:
		o = m.BranchOrder
		what = "rollback"
		answer = &protocol.BranchRollbackResult{BranchOutcome: outcome(o, protocol.BranchPhaseTwoRollbacked)}
	}
	if before := s.received[o.BranchID]; before != "" && before != what {
		s.t.Errorf("branch %d of %s was ordered to %s, and now to %s", o.BranchID, o.XID, before, what)
	}
	s.received[o.BranchID] = what
	done(answer, nil)
}

func outcome(o protocol.BranchOrder, status protocol.BranchStatus) protocol.BranchOutcome {
	return protocol.BranchOutcome{TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: status}
}

func (s *fakeServices) setDown(away bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = away
}

// skewedCluster is a cluster whose leaders have different clocks.
type skewedCluster struct {
	*world
	services *fakeServices
	ids      map[int64]bool
}

// lead elects the node with the given worker id. Its clock differs from the real time by skew.
func (a *skewedCluster) lead(worker int, skew time.Duration) {
	a.elect("")
	a.node.Address = fmt.Sprintf("10.0.0.%d:8091", worker)
	a.node.WorkerID = worker
	a.node.Clock = func() time.Time { return time.Now().Add(skew) }
	a.elect("here:1")
}

func (a *skewedCluster) unused(id int64) {
	require.False(a.t, a.ids[id], "%d was there before", id)
	a.ids[id] = true
}

// begin opens a transaction with a TCC branch, whose phase two runs immediately after the decision.
func (a *skewedCluster) begin(timeout time.Duration) string {
	begun := a.one(a.ask(&protocol.GlobalBegin{TimeoutMillis: int32(timeout.Milliseconds())}, nil)).(*protocol.GlobalBeginResult)
	require.Equal(a.t, protocol.ResultSuccess, begun.Code, begun.Message)
	_, id, err := xid.Parse(begun.XID)
	require.NoError(a.t, err)
	a.unused(id)
	branch := a.one(a.ask(&protocol.BranchRegister{XID: begun.XID, Type: protocol.TypeTCC, ResourceID: "freeze"}, nil)).(*protocol.BranchRegisterResult)
	require.Equal(a.t, protocol.ResultSuccess, branch.Code, branch.Message)
	a.unused(branch.BranchID)
	return begun.XID
}

func (a *skewedCluster) status(x string) protocol.GlobalStatus {
	return a.one(a.ask(&protocol.GlobalStatusRequest{Global: protocol.Global{XID: x}}, nil)).(*protocol.GlobalStatusResult).Status
}

func (a *skewedCluster) commit(x string) protocol.GlobalStatus {
	return a.one(a.ask(&protocol.GlobalCommit{Global: protocol.Global{XID: x}}, nil)).(*protocol.GlobalCommitResult).Status
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// moment is the wait for something that should happen immediately. The due-loop runs a few times within it.
const moment = 2 * time.Second

func withClocksApart(t *testing.T, test func(a *skewedCluster)) {
	inWorld(t, func(w *world) {
		a := &skewedCluster{world: w, services: &fakeServices{t: w.t, received: map[int64]string{}}, ids: map[int64]bool{}}
		w.orders = a.services
		test(a)
	})
}

// This test checks the statements of docs/store-failures.md about timeouts, when a node with a different clock becomes
// the leader.
func TestTimeoutsWhereClocksDiffer(t *testing.T) {
	for _, off := range []time.Duration{time.Minute, -time.Minute} {
		t.Run(off.String(), func(t *testing.T) {
			withClocksApart(t, func(a *skewedCluster) {
				a.lead(1, 0)
				short := a.begin(30 * time.Second)
				long := a.begin(90 * time.Second)
				committed := a.begin(time.Hour)
				require.Equal(t, protocol.StatusCommitted, a.commit(committed))
				pass(10 * time.Second)
				a.lead(2, off)
				passed := time.Now()
				for _, open := range []struct {
					x    string
					left time.Duration
				}{{short, 20*time.Second - off}, {long, 80*time.Second - off}} {
					if open.left > 0 {
						pass(time.Until(passed.Add(open.left - moment)))
						require.Equal(t, protocol.StatusBegin, a.status(open.x), "%s were left", open.left)
					}
					pass(time.Until(passed.Add(max(open.left, 0) + moment)))
					require.Equal(t, protocol.StatusTimeoutRollbacked, a.status(open.x), "%s were left", open.left)
					require.NotEqual(t, protocol.StatusCommitted, a.commit(open.x))
				}
				require.Equal(t, protocol.StatusCommitted, a.status(committed))
			})
		})
	}
}

// A leader whose clock is ahead has stored the time of the next retry. The next leader must retry immediately, instead
// of waiting until its own clock reaches that time.
func TestPhaseTwoGoesOnWhereClocksDiffer(t *testing.T) {
	for _, off := range []time.Duration{time.Minute, 0, -time.Minute} {
		t.Run(off.String(), func(t *testing.T) {
			withClocksApart(t, func(a *skewedCluster) {
				a.lead(1, off)
				committing := a.begin(time.Hour)
				open := a.begin(30 * time.Second)
				a.services.setDown(true)
				a.ask(&protocol.GlobalCommit{Global: protocol.Global{XID: committing}}, nil)
				pass(2 * time.Minute) // The backoff between two attempts has grown long by now.
				require.Equal(t, protocol.StatusCommitRetrying, a.status(committing))
				require.Equal(t, protocol.StatusTimeoutRollbackRetrying, a.status(open))
				a.services.setDown(false)
				a.lead(2, 0)
				pass(moment)
				require.Equal(t, protocol.StatusCommitted, a.status(committing))
				require.Equal(t, protocol.StatusTimeoutRollbacked, a.status(open))
			})
		})
	}
}

// A new leader's ids continue above all earlier ids. It also still reports the outcome of a finished transaction,
// although perhaps for a shorter time.
func TestIDsAndOutcomesWhereClocksDiffer(t *testing.T) {
	withClocksApart(t, func(a *skewedCluster) {
		for i := range 12 {
			a.lead(1+i%3, time.Duration(i%3-1)*time.Minute)
			for range 3 {
				a.begin(time.Hour)
			}
		}
		a.lead(1, time.Minute)
		a.begin(time.Hour)
		a.lead(2, 0)
		x := a.begin(time.Hour)
		require.Equal(t, protocol.StatusCommitted, a.commit(x))
		pass(2*time.Minute - moment)
		a.lead(1, time.Minute)
		a.begin(time.Hour)
		require.Equal(t, protocol.StatusCommitted, a.commit(x))
	})
}
