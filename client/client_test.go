package client_test

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

func nothing(context.Context) error { return nil }

// shortTimeout is how long tests wait for an event that does not happen. These tests use a fake clock.
const shortTimeout = 3 * time.Second

func TestOpenRegistersTheApplication(t *testing.T) {
	tc := startTC(t)
	open(t, client.Config{Group: "shop"}, tc)
	tms := requests[*protocol.RegisterTM](tc)
	rms := requests[*protocol.RegisterRM](tc)
	require.Len(t, tms, 1)
	require.Len(t, rms, 1)
	identity := protocol.Identity{Version: "2.5.0", ApplicationID: "order-service", Group: "shop"}
	assert.Equal(t, &protocol.RegisterTM{Identity: identity}, tms[0].Message)
	assert.Equal(t, &protocol.RegisterRM{Identity: identity}, rms[0].Message)
	assert.Equal(t, map[string]string{protocol.HeadLevel: protocol.Level}, tms[0].Head)
	assert.Equal(t, map[string]string{"qiao": "1", "qiao-capabilities": "inquiry,keep-alive,receipts,keeps-undo", "qiao-preset": "2"}, rms[0].Head)
}

// Seata's database store cannot begin a transaction without a name.
func TestATransactionAlwaysHasAName(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	for _, name := range []string{"", "place-order"} {
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{Name: name}, nothing))
	}
	var got []string
	for _, r := range requests[*protocol.GlobalBegin](tc) {
		got = append(got, r.Message.(*protocol.GlobalBegin).Name)
	}
	assert.Equal(t, []string{"default", "place-order"}, got)
}

func TestOpenFailsWithTheReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		away, refusing := reserveTC(t), startTC(t)
		refusing.on(func(r rpc.Request) (answer, bool) {
			return answer{message: &protocol.RegisterTMResult{}}, true
		})
		ctx, cancel := context.WithTimeout(t.Context(), shortTimeout)
		defer cancel()
		_, err := client.Open(ctx, client.Through(client.Config{
			Addresses: []string{away.address, refusing.address}, ApplicationID: "order-service", Logger: slog.New(slog.DiscardHandler),
		}, dial))
		assert.ErrorIs(t, err, tm.ErrUnavailable)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		assert.ErrorContains(t, err, away.address)
		assert.ErrorContains(t, err, "refused the application \"order-service\"")
	})
}

func TestRequestsWaitForACoordinatorThatIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := reserveTC(t)
		c := open(t, client.Config{DoNotWait: true}, tc)
		started := make(chan struct{})
		done := make(chan error, 1)
		go func() {
			close(started)
			done <- c.TM().Run(t.Context(), tm.Options{}, nothing)
		}()
		<-started
		tc.start()
		assert.NoError(t, <-done)

		tc.stop()
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		err := c.TM().Run(ctx, tm.Options{}, nothing)
		var unavailable *tm.Unavailable
		require.ErrorAs(t, err, &unavailable)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestAnswersAreAwaitedNoLongerThanConfigured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		c := open(t, client.Config{TMTimeout: shortTimeout}, tc)
		tc.on(func(rpc.Request) (answer, bool) { return answer{}, true })
		_, err := c.TM().Status(t.Context(), "h:1:2")
		var unavailable *tm.Unavailable
		require.ErrorAs(t, err, &unavailable)
		assert.False(t, unavailable.SafeToRetry, "it was sent")
		assert.ErrorContains(t, err, "configured time")
	})
}

// A coordinator responds to a rollback only after the branches have responded, which may take longer than the client's
// timeout.
func TestALongRollbackIsNotALostOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		var status atomic.Int32
		tc.on(func(r rpc.Request) (answer, bool) {
			switch r.Message.(type) {
			case *protocol.GlobalRollback:
				return answer{}, true
			case *protocol.GlobalStatusRequest:
				return answer{message: &protocol.GlobalStatusResult{TxResult: protocol.OK(), Status: protocol.GlobalStatus(status.Load())}}, true
			}
			return answer{}, false
		})
		c := open(t, client.Config{TMTimeout: shortTimeout}, tc)
		tx, err := c.TM().Begin(t.Context(), tm.Options{Name: "long"})
		require.NoError(t, err)
		status.Store(int32(protocol.StatusRollbacking))
		require.NoError(t, tx.Rollback(t.Context()))
		status.Store(int32(protocol.StatusFinished))
		require.NoError(t, tx.Rollback(t.Context()), "a Java coordinator has forgotten it since")
		status.Store(int32(protocol.StatusBegin))
		require.ErrorIs(t, tx.Rollback(t.Context()), tm.ErrUnavailable)
	})
}

// A coordinator responds to a commit under TCC or XA only after the branches have responded. A status query shows the
// decision sooner.
func TestALongCommitIsNotALostOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		var commits, answersFrom atomic.Int32
		var status atomic.Int32
		tc.on(func(r rpc.Request) (answer, bool) {
			switch r.Message.(type) {
			case *protocol.GlobalCommit:
				return answer{}, commits.Add(1) < answersFrom.Load()
			case *protocol.GlobalStatusRequest:
				return answer{message: &protocol.GlobalStatusResult{TxResult: protocol.OK(), Status: protocol.GlobalStatus(status.Load())}}, true
			}
			return answer{}, false
		})
		c := open(t, client.Config{TMTimeout: eventTimeout}, tc)
		run := func(s protocol.GlobalStatus, from int32) error {
			status.Store(int32(s))
			answersFrom.Store(from)
			commits.Store(0)
			return c.TM().Run(t.Context(), tm.Options{Name: "long", Timeout: time.Hour}, nothing)
		}
		require.NoError(t, run(protocol.StatusCommitting, math.MaxInt32))
		require.ErrorIs(t, run(protocol.StatusTimeoutRollbacking, math.MaxInt32), tm.ErrTimedOut)
		require.ErrorIs(t, run(protocol.StatusBegin, math.MaxInt32), tm.ErrOutcomeUnknown)
		require.NoError(t, run(protocol.StatusBegin, 2), "it was not heard, and is asked for again")
		require.EqualValues(t, 2, commits.Load())
	})
}

// A coordinator that was paused has not received the rollback request, so the client sends it again.
func TestARollbackThatWasNotHeard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		var heard atomic.Int32
		tc.on(func(r rpc.Request) (answer, bool) {
			switch r.Message.(type) {
			case *protocol.GlobalRollback:
				return answer{}, heard.Add(1) == 1
			case *protocol.GlobalStatusRequest:
				return answer{message: &protocol.GlobalStatusResult{TxResult: protocol.OK(), Status: protocol.StatusBegin}}, true
			}
			return answer{}, false
		})
		c := open(t, client.Config{TMTimeout: eventTimeout / 5}, tc) // one attempt waits for a third of this time
		tx, err := c.TM().Begin(t.Context(), tm.Options{Name: "unheard"})
		require.NoError(t, err)
		require.NoError(t, tx.Rollback(t.Context()))
		require.Greater(t, heard.Load(), int32(1))
	})
}

// If a node dies while it handles an idempotent request, the client retries the request when the node is back.
func TestACoordinatorThatDiesOverARequest(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	seen := make(map[protocol.TypeCode]bool) // the handlers of one node do not overlap here
	var mu sync.Mutex
	tc.on(func(r rpc.Request) (answer, bool) {
		mu.Lock()
		defer mu.Unlock()
		code := r.Message.TypeCode()
		registration := code == protocol.TypeRegisterTM || code == protocol.TypeRegisterRM
		if registration || seen[code] {
			return answer{}, false
		}
		seen[code] = true
		return answer{hangUp: true}, true
	})
	assert.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	assert.ErrorIs(t, c.TM().Run(t.Context(), tm.Options{}, func(context.Context) error { return errBusiness }), errBusiness)
	_, err := c.TM().Status(t.Context(), "h:1:2")
	assert.NoError(t, err)
	assert.Len(t, requests[*protocol.GlobalCommit](tc), 2)
	assert.Len(t, requests[*protocol.GlobalRollback](tc), 2)
}

var errBusiness = errors.New("no stock")

// awaitInUse runs transactions until every node has received a begin request, which proves that the client is connected
// to all nodes.
func awaitInUse(t *testing.T, c *client.Client, nodes ...*fakeTC) {
	t.Helper()
	for started := time.Now(); time.Since(started) < eventTimeout; {
		idle := false
		for _, tc := range nodes {
			idle = idle || len(requests[*protocol.GlobalBegin](tc)) == 0
		}
		if !idle {
			return
		}
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	}
	require.Fail(t, "a node takes no begin")
}

func TestTwoNodes(t *testing.T) {
	one, two := startTC(t), startTC(t)
	c := open(t, client.Config{}, one, two)
	awaitInUse(t, c, one, two)
	for range 20 {
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	}
	for _, tc := range []*fakeTC{one, two} {
		for _, r := range requests[*protocol.GlobalCommit](tc) {
			assert.Contains(t, r.Message.(*protocol.GlobalCommit).XID, tc.address+":", "a request goes to the transaction's node")
		}
	}

	tx, err := c.TM().Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	home, other := one, two
	if address, _, _ := xid.Parse(tx.XID()); address == two.address {
		home, other = two, one
	}
	home.stop()
	other.forget()
	require.NoError(t, tx.Commit(t.Context()))
	assert.Len(t, requests[*protocol.GlobalCommit](other), 1, "another node serves when that is down")
}

func TestAFollowerSendsToAnotherNode(t *testing.T) {
	one, two := startTC(t), startTC(t)
	c := open(t, client.Config{}, one, two)
	awaitInUse(t, c, one, two)
	var refusals atomic.Int32
	one.on(func(r rpc.Request) (answer, bool) {
		if _, ok := r.Message.(*protocol.GlobalBegin); !ok {
			return answer{}, false
		}
		refusals.Add(1)
		return answer{message: &protocol.GlobalBeginResult{TxResult: protocol.Failure(protocol.ExceptionNotRaftLeader, "not the leader")}}, true
	})
	for refusals.Load() == 0 {
		tx, err := c.TM().Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
		assert.Contains(t, tx.XID(), two.address)
	}
}

func TestADecisionIsRepeatedWhenTheStoreFails(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	var failures atomic.Int32
	tc.on(func(r rpc.Request) (answer, bool) {
		_, ok := r.Message.(*protocol.GlobalCommit)
		ok = ok && failures.Add(1) <= 2
		return answer{message: &protocol.GlobalCommitResult{
			TxResult: protocol.Failure(protocol.ExceptionFailedStore, "busy"), Status: protocol.StatusFinished,
		}}, ok
	})
	assert.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	assert.Len(t, requests[*protocol.GlobalCommit](tc), 3)

	failures.Store(-100) // from now on, every attempt fails
	err := c.TM().Run(t.Context(), tm.Options{}, nothing)
	assert.ErrorIs(t, err, tm.ErrRefused)
	assert.ErrorIs(t, err, tm.ErrOutcomeUnknown)
}

// While the store of a Qiao coordinator fails, the client retries a commit until the timeout. The error then says
// whether the commit may have been written.
func TestACommitWhileTheStoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		c := open(t, client.Config{TMTimeout: shortTimeout}, tc)
		for written, unknown := range map[string]bool{protocol.Unwritten: false, protocol.MaybeWritten: true} {
			tc.on(func(r rpc.Request) (answer, bool) {
				_, commits := r.Message.(*protocol.GlobalCommit)
				return answer{head: map[string]string{protocol.HeadStore: written}, message: &protocol.GlobalCommitResult{
					TxResult: protocol.Failure(protocol.ExceptionFailedStore, "the disk is full"), Status: protocol.StatusFinished,
				}}, commits
			})
			err := c.TM().Run(t.Context(), tm.Options{}, nothing)
			var lost *tm.Unavailable
			require.ErrorAs(t, err, &lost)
			assert.Equal(t, !unknown, lost.SafeToRetry)
			assert.Equal(t, unknown, errors.Is(err, tm.ErrOutcomeUnknown))
			assert.ErrorContains(t, err, "the disk is full")
		}
		assert.Greater(t, len(requests[*protocol.GlobalCommit](tc)), 2)
	})
}

func TestANodeThatShutsDownSendsToAnother(t *testing.T) {
	one, two := startTC(t), startTC(t)
	c := open(t, client.Config{}, one, two)
	awaitInUse(t, c, one, two)
	var refusals atomic.Int32
	one.on(func(r rpc.Request) (answer, bool) {
		_, ok := r.Message.(*protocol.GlobalBegin)
		if ok {
			refusals.Add(1)
		}
		return answer{message: &protocol.GlobalBeginResult{
			TxResult: protocol.Failure(protocol.ExceptionBeginFailed, "shutting down"),
		}}, ok
	})
	for started := time.Now(); refusals.Load() == 0 && time.Since(started) < eventTimeout; {
		_, err := c.TM().Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
	}
}

// When the only connected node shuts down, a new transaction waits until another node connects or that node returns.
func TestABeginWaitsForANodeThatStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leaving, away := startTC(t), reserveTC(t)
		var refusals atomic.Int32
		leaving.on(func(r rpc.Request) (answer, bool) {
			_, ok := r.Message.(*protocol.GlobalBegin)
			if ok {
				refusals.Add(1)
			}
			return answer{head: map[string]string{protocol.HeadStore: protocol.Unwritten, protocol.HeadLeaving: "1"}, message: &protocol.GlobalBeginResult{
				TxResult: protocol.Failure(protocol.ExceptionBeginFailed, "shutting down"),
			}}, ok
		})
		c := open(t, client.Config{}, leaving, away)
		done := make(chan error, 5)
		for range cap(done) {
			go func() { done <- c.TM().Run(t.Context(), tm.Options{}, nothing) }()
		}
		time.Sleep(shortTimeout) // long enough for a transaction to fail if it does not wait
		require.Positive(t, refusals.Load())
		require.Empty(t, done)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		require.ErrorContains(t, c.TM().Run(ctx, tm.Options{}, nothing), "is shutting down")
		away.start()
		for range cap(done) {
			require.NoError(t, <-done)
		}
		require.LessOrEqual(t, refusals.Load(), int32(cap(done)), "it is asked no more")
	})
}

// A coordinator that does not know a transaction has not committed it, unless an earlier commit request got no
// response.
func TestCommitOfAnUnknownTransaction(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	for _, lost := range []int32{0, 1} {
		var asked atomic.Int32 // atomic because the first connection may still be closing when the second one is used
		tc.on(func(r rpc.Request) (answer, bool) {
			if _, ok := r.Message.(*protocol.GlobalCommit); !ok {
				return answer{}, false
			}
			if asked.Add(1) <= lost {
				return answer{hangUp: true}, true
			}
			return answer{
				message: &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: protocol.StatusFinished}, head: map[string]string{protocol.HeadNever: "1"},
			}, true
		})
		err := c.TM().Run(t.Context(), tm.Options{}, nothing)
		assert.ErrorIs(t, err, tm.ErrNotFound)
		assert.Equal(t, lost == 0, errors.Is(err, tm.ErrRolledBack), "%v", err)
		assert.Equal(t, lost == 1, errors.Is(err, tm.ErrOutcomeUnknown), "%v", err)
	}
}

func TestCommitTellsTheTrueStatus(t *testing.T) {
	cases := []struct {
		status protocol.GlobalStatus
		head   map[string]string
		is     error
	}{
		{protocol.StatusCommitted, nil, nil},
		{protocol.StatusFinished, nil, tm.ErrNotFound},
		{protocol.StatusFinished, map[string]string{protocol.HeadStatus: "10"}, tm.ErrHeuristic},
		{protocol.StatusTimeoutRollbacking, map[string]string{protocol.HeadStatus: "4"}, tm.ErrRolledBack},
		{protocol.StatusTimeoutRollbacking, map[string]string{protocol.HeadStatus: "many"}, tm.ErrTimedOut},
		{protocol.StatusTimeoutRollbacking, map[string]string{protocol.HeadStatus: "6"}, tm.ErrTimedOut},
	}
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	for _, test := range cases {
		tc.on(func(r rpc.Request) (answer, bool) {
			_, ok := r.Message.(*protocol.GlobalCommit)
			return answer{message: &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: test.status}, head: test.head}, ok
		})
		err := c.TM().Run(t.Context(), tm.Options{}, nothing)
		if test.is == nil {
			assert.NoError(t, err)
		} else {
			assert.ErrorIs(t, err, test.is, "%v %v", test.status, test.head)
		}
	}
}

// Seata's coordinator gives the same response to every commit after the timeout, so the client queries the
// transaction's real status.
func TestACommitAfterTheTimeoutOnJava(t *testing.T) {
	tc := startTC(t)
	tc.java = true
	c := open(t, tc.config(), tc)
	for status, is := range map[protocol.GlobalStatus]error{
		protocol.StatusBegin:              tm.ErrTimedOut, // the transaction is about to be rolled back
		protocol.StatusTimeoutRollbacking: tm.ErrTimedOut,
		protocol.StatusAsyncCommitting:    nil,
		protocol.StatusCommitRetrying:     nil,
		protocol.StatusCommitFailed:       tm.ErrHeuristic,
		protocol.StatusFinished:           tm.ErrOutcomeUnknown,
	} {
		tc.on(func(r rpc.Request) (answer, bool) {
			switch r.Message.(type) {
			case *protocol.GlobalCommit:
				return answer{message: &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: protocol.StatusTimeoutRollbacking}}, true
			case *protocol.GlobalStatusRequest:
				return answer{message: &protocol.GlobalStatusResult{TxResult: protocol.OK(), Status: status}}, true
			}
			return answer{}, false
		})
		err := c.TM().Run(t.Context(), tm.Options{}, nothing)
		if is == nil {
			assert.NoError(t, err, status)
		} else {
			assert.ErrorIs(t, err, is, status)
			assert.Equal(t, is == tm.ErrTimedOut, errors.Is(err, tm.ErrRolledBack), "%v: %v", status, err)
		}
	}
	tc.on(func(r rpc.Request) (answer, bool) {
		switch r.Message.(type) {
		case *protocol.GlobalCommit:
			return answer{message: &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: protocol.StatusTimeoutRollbacking}}, true
		case *protocol.GlobalStatusRequest:
			return answer{message: &protocol.GlobalStatusResult{TxResult: protocol.Failure(protocol.ExceptionFailedStore, "no")}}, true
		}
		return answer{}, false
	})
	assert.ErrorIs(t, c.TM().Run(t.Context(), tm.Options{}, nothing), tm.ErrOutcomeUnknown)
}

// A coordinator that refuses a commit may still have executed it, for example if it never learned whether the write
// became durable. If the coordinator then disappears, the outcome is unknown.
func TestARefusedCommitMayHaveBeenCarriedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		c := open(t, client.Config{TMTimeout: shortTimeout}, tc)
		tx, err := c.TM().Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
		tc.on(func(r rpc.Request) (answer, bool) {
			if _, commits := r.Message.(*protocol.GlobalCommit); !commits {
				return answer{}, false
			}
			conn := tc.connection()
			assert.NoError(t, conn.Reply(r, &protocol.GlobalCommitResult{
				TxResult: protocol.Failure(protocol.ExceptionUnknown, "no majority"), Status: protocol.StatusFinished,
			}, nil))
			go func() {
				_ = conn.Flush(t.Context())
				tc.stop()
			}()
			return answer{}, true
		})
		err = tx.Commit(t.Context())
		require.ErrorIs(t, err, tm.ErrUnavailable)
		require.ErrorIs(t, err, tm.ErrOutcomeUnknown)
	})
}

func TestRefusalsAndNonsense(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	for _, test := range []struct {
		answer protocol.Message
		is     error
		text   string
	}{
		{&protocol.GlobalBeginResult{TxResult: protocol.Failure(protocol.ExceptionBeginFailed, "disk is full")}, tm.ErrRefused, "disk is full"},
		{&protocol.GlobalBeginResult{TxResult: protocol.Failure(protocol.ExceptionGlobalTransactionNotExist, "gone")}, tm.ErrNotFound, "gone"},
		{&protocol.GlobalBeginResult{TxResult: protocol.Failure(protocol.ExceptionNotRaftLeader, "no leader")}, tm.ErrRefused, "no leader"},
		{&protocol.GlobalBeginResult{TxResult: protocol.OK(), XID: "nonsense"}, tm.ErrRefused, "nonsense"},
		{&protocol.GlobalCommitResult{TxResult: protocol.OK()}, tm.ErrRefused, "GlobalCommitResult"},
		{&protocol.RegisterTMResult{}, tm.ErrRefused, "RegisterTMResult"},
	} {
		tc.on(func(r rpc.Request) (answer, bool) {
			_, ok := r.Message.(*protocol.GlobalBegin)
			return answer{message: test.answer}, ok
		})
		_, err := c.TM().Begin(t.Context(), tm.Options{})
		assert.ErrorIs(t, err, test.is)
		assert.ErrorContains(t, err, test.text)
	}
}

func TestARequestThatCannotBeSent(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	long := strings.Repeat("x", 1<<17)
	_, err := c.TM().Begin(t.Context(), tm.Options{Name: long})
	assert.ErrorContains(t, err, "cannot be sent")
	_, err = c.RM().RegisterBranch(t.Context(), rm.Registration{XID: "h:1:2", ResourceID: long})
	assert.ErrorContains(t, err, "cannot be sent")
	assert.NotErrorIs(t, err, rm.ErrUnavailable)
	assert.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing), "the connection is still good")
}

// A request goes to the node whose IP address is in the XID, even if the client knows that node by its host name.
func TestAnXIDMayNameANodeByNumber(t *testing.T) {
	one, two := startTC(t), startTC(t)
	_, port, err := net.SplitHostPort(one.address)
	require.NoError(t, err)
	c := open(t, client.Config{Addresses: []string{"localhost:" + port}}, two)
	awaitInUse(t, c, one, two)
	for range 20 {
		_, err := c.TM().Status(t.Context(), xid.New(one.address, 7))
		require.NoError(t, err)
	}
	assert.Empty(t, requests[*protocol.GlobalStatusRequest](two))
}

func TestCancellationEndsEveryRequest(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	asked := make(chan struct{}, 16)
	tc.on(func(rpc.Request) (answer, bool) {
		asked <- struct{}{}
		return answer{}, true
	})
	for name, request := range everyRequest(c) {
		ctx, cancel := context.WithCancelCause(t.Context())
		errUser := errors.New("the user went away")
		go func() {
			<-asked
			cancel(errUser)
		}()
		err := request(ctx)
		assert.ErrorIs(t, err, context.Canceled, name)
		assert.ErrorIs(t, err, errUser, name)
		assert.ErrorIs(t, request(ctx), context.Canceled, "%s with a context that has ended", name)
	}
	assert.NoError(t, tc.connection().Err(), "a caller that goes away costs nobody else the connection")
}

func TestCloseEndsEverything(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	asked := make(chan struct{})
	tc.on(func(rpc.Request) (answer, bool) {
		close(asked)
		return answer{}, true
	})
	failed := make(chan error, 1)
	go func() {
		_, err := c.TM().Status(t.Context(), "h:1:2")
		failed <- err
	}()
	<-asked
	require.NoError(t, c.Close(t.Context()))
	assert.ErrorIs(t, <-failed, client.ErrClosed)
	for name, request := range everyRequest(c) {
		assert.ErrorIs(t, request(t.Context()), client.ErrClosed, name)
	}
	assert.NoError(t, c.Close(t.Context()), "again")
}

func TestConfigIsChecked(t *testing.T) {
	good := client.Config{Addresses: []string{"h:1"}, ApplicationID: "a"}
	for want, breakIt := range map[string]func(cfg *client.Config){
		"either Addresses or a Resolver": func(cfg *client.Config) { cfg.Addresses = nil },
		"give either":                    func(cfg *client.Config) { cfg.Resolver = &fakeResolver{} },
		"bad address":                    func(cfg *client.Config) { cfg.Addresses = []string{"h"} },
		"ApplicationID is missing":       func(cfg *client.Config) { cfg.ApplicationID = "" },
		"colon":                          func(cfg *client.Config) { cfg.ApplicationID = "a:b" },
		"TMTimeout is -1ns":              func(cfg *client.Config) { cfg.TMTimeout = -1 },
		"OrderConcurrency":               func(cfg *client.Config) { cfg.OrderConcurrency = -1 },
	} {
		cfg := good
		breakIt(&cfg)
		_, err := client.Open(t.Context(), cfg)
		assert.ErrorContains(t, err, want)
	}
	assert.ErrorIs(t, naming.Check("h"), naming.ErrAddress)
}

// The loss of a node is logged once, and not at every attempt to reconnect.
func TestALostNodeIsLoggedOnce(t *testing.T) {
	tc := startTC(t)
	var log syncbuf.Buffer
	open(t, client.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, tc)
	tc.stop()
	require.Eventually(t, func() bool { return strings.Contains(log.String(), "not reached") }, eventTimeout, time.Millisecond)
	tc.start()
	require.Eventually(t, func() bool { return strings.Count(log.String(), "connected to") == 2 }, eventTimeout, time.Millisecond)
	assert.Equal(t, 1, strings.Count(log.String(), "not reached"))
	assert.Equal(t, 1, strings.Count(log.String(), "connection to the coordinator lost"))
}
