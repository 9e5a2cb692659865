package peers

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/txn"
)

const localDatabase = "jdbc:mysql://localhost:3306/shop"

// replicas simulates the processes of an application. Each process has a one-letter name. The first process has
// registered the branches.
type replicas struct {
	*world
	t        *testing.T
	kind     protocol.BranchType
	rollback bool
	resource string
	// failing names the replicas that respond with a failure, and silent names the replicas that do not respond.
	failing, silent string
	// asked names the replicas that have received a request, in order.
	asked string
}

func newReplicas(t *testing.T, kind protocol.BranchType, rollback bool) *replicas {
	r := &replicas{world: newWorld(), t: t, kind: kind, rollback: rollback, resource: "db"}
	r.add("p", "", "app", "10.0.0.1:1001")
	return r
}

func (r *replicas) add(name, node, application, address string) *Channel {
	conn := &fakeConn{answer: func(m protocol.Message) (protocol.Message, error) { return r.answer(name, m) }}
	c := r.OpenRemote(node, conn, netip.MustParseAddrPort(address))
	_, err := c.RegisterRM(&protocol.Identity{ApplicationID: application}, "db,"+localDatabase, true)
	require.NoError(r.t, err)
	return c
}

func (r *replicas) answer(name string, m protocol.Message) (protocol.Message, error) {
	r.asked += name
	if strings.Contains(r.silent, name) {
		time.Sleep(15 * time.Second)
		return nil, rpc.ErrTimeout
	}
	fails := strings.Contains(r.failing, name)
	if o, ok := m.(*protocol.BranchRollback); ok {
		status := map[bool]protocol.BranchStatus{false: protocol.BranchPhaseTwoRollbacked, true: protocol.BranchPhaseTwoRollbackFailedRetryable}[fails]
		return &protocol.BranchRollbackResult{BranchOutcome: protocol.BranchOutcome{XID: o.XID, BranchID: o.BranchID, Status: status}}, nil
	}
	o := m.(*protocol.BranchCommit)
	status := map[bool]protocol.BranchStatus{false: protocol.BranchPhaseTwoCommitted, true: protocol.BranchPhaseTwoCommitFailedRetryable}[fails]
	return &protocol.BranchCommitResult{BranchOutcome: protocol.BranchOutcome{XID: o.XID, BranchID: o.BranchID, Status: status}}, nil
}

// finish sends a branch's phase-two request until it succeeds or the attempts are used up. It returns the names of the
// replicas that received the request, in order.
func (r *replicas) finish(branch int64, attempts int) string {
	o := protocol.BranchOrder{XID: "h:1:2", BranchID: branch, Type: r.kind, ResourceID: r.resource}
	var order protocol.Message = &protocol.BranchCommit{BranchOrder: o}
	if r.rollback {
		order = &protocol.BranchRollback{BranchOrder: o}
	}
	r.asked = ""
	for range attempts {
		r.Send(r.resource, "app:10.0.0.1:1001", txn.SameApplication, order, time.Second, func(protocol.Message, error) {})
		if !strings.Contains(r.failing+r.silent, r.asked[len(r.asked)-1:]) {
			break
		}
	}
	return r.asked
}

func TestPhaseTwoPrefersAReplicaThatSucceeds(t *testing.T) {
	for _, kind := range []protocol.BranchType{protocol.TypeAT, protocol.TypeTCC, protocol.TypeSagaAnnotation, protocol.TypeSaga} {
		for _, rollback := range []bool{false, true} {
			for _, node := range []string{"", "another node"} {
				synctest.Test(t, func(t *testing.T) {
					r := newReplicas(t, kind, rollback)
					r.add("q", node, "app", "10.0.0.2:1001")
					r.add("x", "", "other", "10.0.0.1:1003")
					r.failing = "p"
					require.Equal(t, "pq", r.finish(1, 7), "%v, rollback %v, node %q", kind, rollback, node)
					require.Equal(t, "pq", r.finish(2, 7))
					require.Equal(t, "q", r.finish(3, 7), "it is passed over")
					time.Sleep(30 * time.Second)
					require.Equal(t, "pq", r.finish(4, 7), "it gets a trial")
					require.Equal(t, "q", r.finish(5, 7))
					r.failing = ""
					time.Sleep(30 * time.Second)
					require.Equal(t, "pp", r.finish(6, 7)+r.finish(7, 7), "it has recovered")
				})
			}
		}
	}
}

func TestEveryReplicaIsTriedInTurn(t *testing.T) {
	r := newReplicas(t, protocol.TypeTCC, false)
	r.add("q", "", "app", "10.0.0.1:1002")
	r.add("r", "another node", "app", "10.0.0.3:1001")
	r.add("s", "another node", "app", "10.0.0.1:1004") // This may be p's connection to the other node.
	r.failing = "pqrs"
	require.Equal(t, "pqrspqrsp", r.finish(1, 9))
	r.failing = ""
	require.Equal(t, "p", r.finish(2, 9), "a branch that fails everywhere says nothing about a replica")
}

func TestAffinityIsKeptWhereItMatters(t *testing.T) {
	xa := newReplicas(t, protocol.TypeXA, true)
	local := newReplicas(t, protocol.TypeAT, true)
	local.resource = localDatabase
	for _, r := range []*replicas{xa, local} {
		r.add("q", "", "app", "10.0.0.2:1001")
		r.failing = "p"
		require.Equal(t, "pppppp", r.finish(1, 2)+r.finish(2, 2)+r.finish(3, 2))
	}
}

// A confirm that is only slow must not run in two processes at once. An AT request may move to another process
// immediately, because the undo record makes concurrent attempts safe.
func TestAnUnansweredCallStaysWithItsReplicaForAMinute(t *testing.T) {
	for kind, want := range map[protocol.BranchType]string{protocol.TypeTCC: "ppppq", protocol.TypeAT: "pq"} {
		synctest.Test(t, func(t *testing.T) {
			r := newReplicas(t, kind, true)
			r.add("q", "", "app", "10.0.0.2:1001")
			r.silent = "p"
			require.Equal(t, want, r.finish(1, 9))
			require.Equal(t, want, r.finish(2, 9))
		})
	}
}

func TestAReplicaThatHangsGetsOneTrialAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplicas(t, protocol.TypeTCC, false)
		r.add("q", "", "app", "10.0.0.2:1001")
		r.silent = "p"
		require.Equal(t, "ppq", r.finish(1, 1)+r.finish(2, 1)+r.finish(3, 1))
		time.Sleep(30 * time.Second)
		trial := make(chan string)
		go func() { trial <- r.finish(4, 1) }()
		synctest.Wait()
		require.Equal(t, "p", r.asked)
		during := r.finish(5, 1)
		<-trial
		require.Equal(t, "q", during)
	})
}

func TestFailedBranchesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplicas(t, protocol.TypeTCC, false)
		r.failing = "p"
		for branch := range int64(maxFailedBranches + 10) {
			r.finish(branch, 1)
		}
		require.Len(t, r.failed.branches, maxFailedBranches)
		r.failing = ""
		r.finish(1, 1)
		require.Len(t, r.failed.branches, maxFailedBranches-1)
		time.Sleep(failedBranchExpiry) // Meanwhile, an operator or another node has resolved the other branches.
		r.finish(2, 1)
		require.Empty(t, r.failed.branches)
	})
}
