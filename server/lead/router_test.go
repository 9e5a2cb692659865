package lead

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// world is a Router with an election that the test controls.
type world struct {
	t *testing.T
	*Router
	store *memory.Store

	mu      sync.Mutex
	leader  string
	term    *term
	changed chan struct{}
	sent    []protocol.Message
	heads   []map[string]string
	// remote responds to forwarded requests, unless stalled is set.
	remote     func(m protocol.Message) (protocol.Message, map[string]string, error)
	stalled    bool
	unanswered []func(protocol.Message, map[string]string, error)
	// node configures the coordinator that runs while "here:1" is the leader. Its phase-two requests reach no service
	// unless orders is set.
	node   coordinator.Config
	orders coordinator.Dispatcher
}

// term implements Term on top of the world's store.
type term struct {
	storage.Store
	ended chan struct{}
	// If writing is not nil, writes block until it is closed.
	writing chan struct{}
}

var errOver = errors.New("over")

func (t *term) Ended() <-chan struct{} { return t.ended }

func (t *term) Check() error {
	select {
	case <-t.ended:
		return errors.Join(storage.ErrUnavailable, errOver)
	default:
		return nil
	}
}

func (t *term) Submit(b *storage.Batch, done func(error)) error {
	if t.writing != nil {
		go func() {
			<-t.writing
			done(t.Check())
		}()
		return nil
	}
	if err := t.Check(); err != nil {
		return err
	}
	return t.Store.Submit(b, done)
}

func (w *world) Leader() (string, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leader, w.changed
}

func (w *world) Lead(ctx context.Context) (Term, error) {
	for {
		w.mu.Lock()
		t := w.term
		changed := w.changed
		w.mu.Unlock()
		if t != nil {
			return t, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// elect changes the leader. The address "here:1" is this node, and "" means that there is no leader.
func (w *world) elect(node string) {
	w.mu.Lock()
	if w.term != nil {
		close(w.term.ended)
		w.term = nil
	}
	if node == "here:1" {
		w.term = &term{Store: w.store, ended: make(chan struct{})}
	}
	w.leader = node
	close(w.changed)
	w.changed = make(chan struct{})
	w.mu.Unlock()
	synctest.Wait()
}

type nobody struct{}

func (nobody) Send(_, _ string, _ txn.Reach, _ protocol.Message, _ time.Duration, done func(protocol.Message, error)) {
	done(nil, errors.New("nobody"))
}

var errUnsent, errBroke = errors.New("not sent"), errors.New("the link broke")

func inWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, store: memory.New(), changed: make(chan struct{}), orders: nobody{}}
		w.node.Address, w.node.IDKey = "here:1", new([16]byte)
		w.Router = New(Config{
			Address: "here:1", Election: w, Logger: slog.New(slog.DiscardHandler),
			Coordinator: func(ctx context.Context, t Term) (*coordinator.Coordinator, error) {
				cfg := w.node
				cfg.Store, cfg.Dispatcher, cfg.Leads = t, Fenced(w.orders, t), true
				c, err := coordinator.New(ctx, cfg)
				if err != nil {
					return nil, err
				}
				return c, c.Start(ctx)
			},
			Forward: func(node string, _ coordinator.Caller, m protocol.Message, head map[string]string, done func(protocol.Message, map[string]string, error)) {
				w.mu.Lock()
				w.sent, w.heads = append(w.sent, m), append(w.heads, head)
				still := w.stalled
				if still {
					w.unanswered = append(w.unanswered, done)
				}
				w.mu.Unlock()
				if !still {
					done(w.remote(m))
				}
			},
			Unsent: func(err error) bool { return errors.Is(err, errUnsent) },
		})
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() { w.Run(ctx) })
		test(w)
		cancel()
		running.Wait()
	})
}

// replies collects the responses to one request.
type replies struct {
	mu      sync.Mutex
	answers []protocol.Message
	head    map[string]string
}

func (w *world) ask(m protocol.Message, head map[string]string) *replies {
	a := &replies{}
	require.True(w.t, w.Handle(coordinator.Caller{ClientID: "app:1.2.3.4:5"}, m, head, a.take))
	synctest.Wait()
	return a
}

func (a *replies) take(m protocol.Message, head map[string]string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.answers = append(a.answers, m)
	a.head = head
}

func (a *replies) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.answers)
}

func (w *world) one(a *replies) protocol.Message {
	w.t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	require.Len(w.t, a.answers, 1)
	require.NotContains(w.t, a.head, protocol.HeadAgain, "it is for nodes only")
	return a.answers[0]
}

func begun(x string) func(protocol.Message) (protocol.Message, map[string]string, error) {
	return func(protocol.Message) (protocol.Message, map[string]string, error) {
		return &protocol.GlobalBeginResult{TxResult: protocol.OK(), XID: x}, nil, nil
	}
}

func failing(again string, err error) func(protocol.Message) (protocol.Message, map[string]string, error) {
	return func(m protocol.Message) (protocol.Message, map[string]string, error) {
		if err != nil {
			return nil, nil, err
		}
		return coordinator.Failed(m, "no"), map[string]string{protocol.HeadAgain: again}, nil
	}
}

func TestTheLeaderDecides(t *testing.T) {
	inWorld(t, func(w *world) {
		require.False(t, w.Handle(coordinator.Caller{}, &protocol.RegisterTM{}, nil, nil))
		waiting := w.ask(&protocol.GlobalBegin{TimeoutMillis: 60_000}, nil)
		require.Zero(t, waiting.count(), "there is no leader yet")
		w.remote = begun("far:1:7")
		w.elect("far:1")
		require.Equal(t, "far:1:7", w.one(waiting).(*protocol.GlobalBeginResult).XID)

		w.elect("here:1")
		x := w.one(w.ask(&protocol.GlobalBegin{TimeoutMillis: 60_000}, nil)).(*protocol.GlobalBeginResult).XID
		require.Contains(t, x, "here:1:")
		require.Len(t, w.sent, 1)
		require.EqualValues(t, 1, w.Stats().Begun)
		w.elect("far:1")
		w.elect("here:1")
		status := w.one(w.ask(&protocol.GlobalStatusRequest{Global: protocol.Global{XID: x}}, nil))
		require.Equal(t, protocol.StatusBegin, status.(*protocol.GlobalStatusResult).Status)
		require.EqualValues(t, 1, w.Stats().Begun, "of all leaderships")
	})
}

// A request that was certainly not written is retried at the next leader. A request that may have been written is
// retried only if it is safe to repeat. All other requests fail immediately.
func TestWhatIsAskedAgain(t *testing.T) {
	keyed := map[string]string{protocol.HeadRequest: "k"}
	for _, test := range []struct {
		name  string
		m     protocol.Message
		head  map[string]string
		far   func(protocol.Message) (protocol.Message, map[string]string, error)
		again bool
	}{
		{"begin, not sent", &protocol.GlobalBegin{}, nil, failing("", errUnsent), true},
		{"register, not sent", &protocol.BranchRegister{}, nil, failing("", errUnsent), true},
		{"register, not written", &protocol.BranchRegister{}, nil, failing(protocol.Unwritten, nil), true},
		{"register, link broke", &protocol.BranchRegister{}, nil, failing("", errBroke), false},
		{"register, unknown", &protocol.BranchRegister{}, nil, failing(protocol.MaybeWritten, nil), false},
		{"keyed register, link broke", &protocol.BranchRegister{}, keyed, failing("", errBroke), true},
		{"commit, link broke", &protocol.GlobalCommit{}, nil, failing("", errBroke), true},
		{"commit, unknown", &protocol.GlobalCommit{}, nil, failing(protocol.MaybeWritten, nil), true},
		{"commit, refused", &protocol.GlobalCommit{}, nil, failing("", nil), false},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.remote = test.far
				w.elect("far:1")
				a := w.ask(test.m, test.head)
				if !test.again {
					w.one(a)
					require.Len(t, w.sent, 1)
					return
				}
				require.Zero(t, a.count())
				w.mu.Lock()
				w.remote = failing("", nil) // The next leader responds normally.
				w.mu.Unlock()
				w.elect("other:1")
				w.one(a)
			})
		})
	}
}

// A request waits for a leader for at most Config.Patience, and then fails with the reason. No request keeps waiting
// while the node stops.
func TestPatienceEnds(t *testing.T) {
	inWorld(t, func(w *world) {
		a := w.ask(&protocol.GlobalCommit{}, nil)
		time.Sleep(w.cfg.Patience + time.Second)
		synctest.Wait()
		refused := w.one(a).(*protocol.GlobalCommitResult)
		require.Contains(t, refused.Message, "nothing was done; ask again, or another node: this node knows of no leader of the cluster")
		require.Equal(t, protocol.ExceptionNotRaftLeader, refused.Exception, "another node may be asked")
		next := w.ask(&protocol.GlobalCommit{}, nil)
		time.Sleep(w.cfg.Patience / 4)
		synctest.Wait()
		w.one(next)                                 // The wait is shorter, because there has been no leader for a long time.
		w.remote = failing(protocol.Unwritten, nil) // The remote node is no longer the leader.
		w.elect("far:1")
		b := w.ask(&protocol.BranchReport{}, nil)
		require.Zero(t, b.count())
		ctx, cancel := context.WithTimeout(context.Background(), w.cfg.Parting/2)
		defer cancel()
		require.ErrorIs(t, w.Drain(ctx), context.DeadlineExceeded)
	})
}

// A commit has been at the leader for a long time because of a slow resource manager, and then that leader dies. The
// commit must get the full wait for the next leader, like any other request.
func TestPatienceBeginsWhenALeaderIsMissed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stalled = true
		w.elect("far:1")
		slow := w.ask(&protocol.GlobalCommit{}, nil)
		time.Sleep(2 * w.cfg.Patience)
		w.elect("")
		w.unanswered[0](nil, nil, errBroke)
		synctest.Wait()
		require.Zero(t, slow.count())
		w.stalled, w.remote = false, failing("", nil)
		w.elect("other:1")
		w.one(slow)
		require.Len(t, w.sent, 2)
	})
}

// Nodes forward operators' actions and notes only after they have checked the user's role. A client must not be able to
// send these requests, so the Router strips their heads.
func TestAClientCannotSpeakAsANode(t *testing.T) {
	inWorld(t, func(w *world) {
		w.remote = failing("", nil)
		w.elect("far:1")
		w.one(w.ask(&protocol.GlobalStatusRequest{}, map[string]string{protocol.HeadOperate: "{}", protocol.HeadRequest: "k"}))
		w.one(w.ask(&protocol.BranchRegister{}, map[string]string{protocol.HeadNote: "1", protocol.HeadRequest: "k"}))
		own := map[string]string{protocol.HeadRequest: "k"}
		require.Equal(t, []map[string]string{own, own}, w.heads)
	})
}

// If the leader is known but has been unreachable for a long time, requests fail quickly, so that their clients turn to
// another node.
func TestALeaderOutOfReachIsNotWaitedForEachTime(t *testing.T) {
	inWorld(t, func(w *world) {
		took := func() time.Duration {
			began := time.Now()
			a := w.ask(&protocol.GlobalCommit{}, nil)
			for a.count() == 0 {
				time.Sleep(10 * time.Millisecond)
				synctest.Wait()
			}
			require.Equal(t, protocol.ExceptionNotRaftLeader, w.one(a).(*protocol.GlobalCommitResult).Exception)
			return time.Since(began)
		}
		w.remote = failing("", errUnsent)
		w.elect("far:1")
		require.GreaterOrEqual(t, took(), w.cfg.Patience)
		require.Less(t, took(), w.cfg.Patience/4)
		w.remote = failing("", nil)
		w.one(w.ask(&protocol.GlobalCommit{}, nil))
		w.remote = failing("", errUnsent)
		require.GreaterOrEqual(t, took(), w.cfg.Patience, "it was there meanwhile")
	})
}

// If the Router gives up on a request that a leader may have carried out, its response must not say that nothing was
// done.
func TestWhatMayHaveBeenDoneIsNotDenied(t *testing.T) {
	for _, far := range []func(protocol.Message) (protocol.Message, map[string]string, error){failing("", errBroke), failing(protocol.MaybeWritten, nil)} {
		inWorld(t, func(w *world) {
			w.remote = far
			w.elect("far:1")
			a := w.ask(&protocol.GlobalCommit{}, nil)
			w.elect("")
			time.Sleep(w.cfg.Patience + time.Second)
			synctest.Wait()
			refused := w.one(a).(*protocol.GlobalCommitResult)
			require.Equal(t, protocol.ExceptionUnknown, refused.Exception)
			require.Contains(t, refused.Message, "may have been carried out")
		})
	}
}

// The first leader has not answered a commit, and the later nodes reply that they no longer lead and did nothing. The
// outcome must remain unknown, because the first leader may have committed.
func TestALeaderThatLeadsNoMoreDoesNotDenyWhatAnotherDid(t *testing.T) {
	inWorld(t, func(w *world) {
		w.remote = failing("", errBroke)
		w.elect("far:1")
		told := make(chan map[string]string, 1)
		var refused protocol.Message
		w.Handle(coordinator.Caller{Qiao: true}, &protocol.GlobalCommit{}, nil, func(m protocol.Message, head map[string]string) {
			refused = m
			told <- head
		})
		w.remote = func(m protocol.Message) (answer protocol.Message, head map[string]string, _ error) {
			Here{New(Config{})}.Handle(coordinator.Caller{}, m, nil, func(m protocol.Message, h map[string]string) { answer, head = m, h })
			return answer, head, nil
		}
		w.elect("other:1")
		time.Sleep(w.cfg.Patience + time.Second)
		synctest.Wait()
		require.Equal(t, map[string]string{protocol.HeadStore: protocol.MaybeWritten}, <-told)
		result, _ := protocol.ResultOf(refused)
		require.Equal(t, "this may have been carried out, and the answer was lost; ask again: this node does not lead the cluster", result.Message)
	})
}

// An error that briefly keeps a new leader from starting its coordinator is not logged. An error that lasts is logged
// once.
func TestWhatTheLogHearsOfANewLeader(t *testing.T) {
	for lasts, want := range map[time.Duration]int{time.Second: 0, 5 * startErrorLogDelay: 1} {
		inWorld(t, func(w *world) {
			var log bytes.Buffer
			w.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			began := time.Now()
			make := w.cfg.Coordinator
			w.cfg.Coordinator = func(ctx context.Context, t Term) (*coordinator.Coordinator, error) {
				if time.Since(began) < lasts {
					return nil, storage.ErrUnavailable
				}
				return make(ctx, t)
			}
			w.elect("here:1")
			time.Sleep(lasts + time.Second)
			synctest.Wait()
			w.one(w.ask(&protocol.GlobalBegin{TimeoutMillis: 60_000}, nil))
			require.Equal(t, want, strings.Count(log.String(), "\n"), "%s", &log)
		})
	}
}

// The counters must never decrease, neither at a change of leader nor while a term is ending.
func TestCountersOnlyGrow(t *testing.T) {
	inWorld(t, func(w *world) {
		read := func() (counts []uint64) {
			s := reflect.ValueOf(w.Stats())
			for i := range s.NumField() {
				if s.Field(i).Kind() == reflect.Uint64 {
					counts = append(counts, s.Field(i).Uint())
				}
			}
			return counts
		}
		w.remote = failing("", nil)
		last := read()
		look := func() {
			now := read()
			for i := range now {
				require.GreaterOrEqual(w.t, now[i], last[i])
			}
			last = now
		}
		for range 3 {
			w.elect("here:1")
			w.one(w.ask(&protocol.GlobalBegin{TimeoutMillis: 60_000}, nil))
			look()
			written := make(chan struct{})
			w.term.writing = written
			go w.Handle(coordinator.Caller{}, &protocol.GlobalBegin{TimeoutMillis: 60_000}, nil, (&replies{}).take)
			synctest.Wait()
			w.elect("far:1")
			look() // The coordinator of the ending term is still waiting for the store.
			close(written)
			synctest.Wait()
			look()
		}
		require.GreaterOrEqual(t, w.Stats().Begun, uint64(3))
	})
}

// A new leader may not know a transaction, because its clock is ahead and the outcome has expired there. If an earlier
// attempt of the commit has an unknown outcome, the response must not claim that the transaction never committed. The
// client would otherwise treat a committed transaction as rolled back.
func TestADoubtfulCommitIsNoRollback(t *testing.T) {
	for _, broken := range []bool{false, true} {
		inWorld(t, func(w *world) {
			w.remote = func(protocol.Message) (protocol.Message, map[string]string, error) {
				return &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: protocol.StatusFinished}, map[string]string{protocol.HeadNever: "1"}, nil
			}
			if unknown := w.remote; broken {
				w.remote = func(protocol.Message) (protocol.Message, map[string]string, error) {
					w.remote = unknown
					return nil, nil, errBroke
				}
			}
			w.elect("far:1")
			told := make(chan map[string]string, 1)
			w.Handle(coordinator.Caller{Qiao: true}, &protocol.GlobalCommit{}, nil, func(_ protocol.Message, head map[string]string) { told <- head })
			require.Equal(t, broken, (<-told)[protocol.HeadNever] == "")
		})
	}
}

// silentDispatcher is a Dispatcher whose phase-two requests never get a response.
type silentDispatcher struct{}

func (silentDispatcher) Send(_, _ string, _ txn.Reach, _ protocol.Message, _ time.Duration, _ func(protocol.Message, error)) {
}

// A commit is decided and waits for a resource manager, when its node loses the leadership and no other leader is
// elected. The response must not say that nothing was done.
func TestADecidedCommitIsNotDenied(t *testing.T) {
	inWorld(t, func(w *world) {
		w.orders = silentDispatcher{}
		w.elect("here:1")
		x := w.one(w.ask(&protocol.GlobalBegin{TimeoutMillis: 60_000}, nil)).(*protocol.GlobalBeginResult).XID
		w.one(w.ask(&protocol.BranchRegister{XID: x, Type: protocol.TypeTCC, ResourceID: "pay"}, nil))
		told := make(chan map[string]string, 1)
		w.Handle(coordinator.Caller{Qiao: true}, &protocol.GlobalCommit{Global: protocol.Global{XID: x}}, nil,
			func(_ protocol.Message, head map[string]string) { told <- head })
		synctest.Wait()
		require.Empty(t, told)
		w.elect("")
		require.Equal(t, protocol.MaybeWritten, (<-told)[protocol.HeadStore])
	})
}

func TestOurClientsHearOfDoubt(t *testing.T) {
	for _, test := range []struct {
		name string
		qiao bool
		key  map[string]string
		want map[string]string
	}{
		{"without a key", true, nil, map[string]string{protocol.HeadStore: protocol.MaybeWritten}},
		{"with a key", true, map[string]string{protocol.HeadRequest: "k"}, map[string]string{protocol.HeadStore: protocol.MaybeWritten}},
		{"Java's client", false, nil, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.remote = failing("", errBroke)
				w.elect("far:1")
				told := make(chan map[string]string, 1)
				w.Handle(coordinator.Caller{Qiao: test.qiao}, &protocol.BranchRegister{}, test.key,
					func(_ protocol.Message, head map[string]string) { told <- head })
				w.elect("")
				time.Sleep(w.cfg.Patience + time.Second)
				synctest.Wait()
				require.Equal(t, test.want, <-told)
			})
		})
	}
}

// A node that has been drained refuses requests, so that its clients turn to another node. Qiao's clients are also
// asked to wait for another node.
func TestAStoppedNodeSendsAway(t *testing.T) {
	inWorld(t, func(w *world) {
		w.elect("far:1")
		require.NoError(t, w.Drain(context.Background()))
		for _, m := range []protocol.Message{&protocol.GlobalBegin{}, &protocol.GlobalCommit{}} {
			refused, _ := protocol.ResultOf(w.one(w.ask(m, nil)))
			require.Contains(t, refused.Message, "shutting down")
			require.Equal(t, protocol.ExceptionNotRaftLeader, refused.Exception)
		}
		ours := &replies{}
		w.Handle(coordinator.Caller{ClientID: "app:1.2.3.4:5", Qiao: true}, &protocol.GlobalBegin{}, nil, ours.take)
		require.NotEmpty(t, ours.head[protocol.HeadLeaving], "the client waits for another node")
		registering := &replies{}
		w.Handle(coordinator.Caller{ClientID: "app:1.2.3.4:5", Qiao: true}, &protocol.BranchRegister{}, nil, registering.take)
		time.Sleep(time.Second) // in the bubble's time
		synctest.Wait()
		require.NotEmpty(t, registering.head[protocol.HeadLeaving], "so do its open transactions")
		require.Empty(t, w.sent)
		w.stalled = true
		w.ask(&protocol.GlobalLockQuery{}, ext.KeepAlive{XIDs: "far:1:7"}.Head())
		require.Len(t, w.sent, 1, "or the leader would take the client for gone")
	})
}

// Clients that keep sending requests for the transactions of other nodes must not keep this node from stopping. Every
// request still gets a response.
func TestDrainingEndsUnderLoad(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stalled = true
		w.elect("far:1")
		drained := make(chan error, 1)
		began := time.Now()
		var asked []*replies
		w.ask(&protocol.GlobalCommit{}, nil)
		go func() { drained <- w.Drain(context.Background()) }()
		for len(drained) == 0 {
			require.Less(t, time.Since(began), 2*time.Second)
			asked = append(asked, w.ask(&protocol.GlobalCommit{}, nil)) // Send the next request before the previous one is answered.
			time.Sleep(10 * time.Millisecond)
			w.mu.Lock()
			done := w.unanswered[0]
			if len(w.unanswered) > 1 {
				w.unanswered = w.unanswered[1:]
			}
			w.mu.Unlock()
			done(&protocol.GlobalCommitResult{TxResult: protocol.OK()}, nil, nil)
			synctest.Wait()
		}
		require.NoError(t, <-drained)
		for _, a := range asked {
			w.one(a)
		}
		last := w.one(asked[len(asked)-1]).(*protocol.GlobalCommitResult)
		require.Equal(t, protocol.ExceptionNotRaftLeader, last.Exception, "another node is to be asked")
	})
}

// A resource manager does not respond to the leader's phase-two request. The stopping node still serves its clients,
// including new transactions, because Java's clients do not retry at another node. But it does not wait for the
// resource manager: it replies to the commit or rollback that the decision has been made.
func TestASlowResourceManagerDoesNotKeepANodeFromStopping(t *testing.T) {
	for _, test := range []struct {
		m      protocol.Message
		status protocol.GlobalStatus
		want   protocol.Message
	}{
		{&protocol.GlobalCommit{}, protocol.StatusCommitting, &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: protocol.StatusCommitting}},
		{&protocol.GlobalRollback{}, protocol.StatusRollbacking, &protocol.GlobalRollbackResult{TxResult: protocol.OK(), Status: protocol.StatusRollbacking}},
	} {
		inWorld(t, func(w *world) {
			w.stalled = true
			w.elect("far:1")
			slow := w.ask(test.m, nil)
			w.stalled, w.remote = false, func(m protocol.Message) (protocol.Message, map[string]string, error) {
				if _, asks := m.(*protocol.GlobalStatusRequest); asks {
					return &protocol.GlobalStatusResult{TxResult: protocol.OK(), Status: test.status}, nil, nil
				}
				return begun("far:1:7")(m)
			}
			began := time.Now()
			drained := make(chan error, 1)
			go func() { drained <- w.Drain(context.Background()) }()
			time.Sleep(w.cfg.Parting / 2)
			require.Equal(t, "far:1:7", w.one(w.ask(&protocol.GlobalBegin{}, nil)).(*protocol.GlobalBeginResult).XID)
			require.NoError(t, <-drained)
			require.Less(t, time.Since(began), 2*w.cfg.Parting)
			require.Equal(t, test.want, w.one(slow))
			w.unanswered[0](test.want, nil, nil) // The leader's late response must be ignored.
			require.Equal(t, 1, slow.count())
		})
	}
}

// Drain waits for a request whose transaction has not been decided yet.
func TestDrainingWaitsForADecision(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stalled = true
		w.elect("far:1")
		slow := w.ask(&protocol.GlobalRollback{}, nil)
		w.stalled = false
		w.remote = func(protocol.Message) (protocol.Message, map[string]string, error) {
			return &protocol.GlobalStatusResult{TxResult: protocol.OK(), Status: protocol.StatusBegin}, nil, nil
		}
		drained := make(chan error, 1)
		go func() { drained <- w.Drain(context.Background()) }()
		time.Sleep(10 * time.Second)
		require.Empty(t, drained)
		w.unanswered[0](&protocol.GlobalRollbackResult{TxResult: protocol.OK()}, nil, nil)
		require.NoError(t, <-drained)
		w.one(slow)
	})
}

func TestAStoppingNodePassesTheVerdictOn(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stalled = true
		w.elect("far:1")
		slow := &replies{}
		verdict := ext.Verdict{Compared: true, Mismatch: "branch 7", Kind: ext.HazardOrphan}
		w.Handle(coordinator.Caller{Qiao: true}, &protocol.GlobalCommit{}, ext.Commit{Receipt: &ext.Receipt{}, Checked: true}.Head(), slow.take)
		w.stalled, w.remote = false, func(m protocol.Message) (protocol.Message, map[string]string, error) {
			if _, asks := m.(*protocol.GlobalStatusRequest); asks {
				return &protocol.GlobalStatusResult{TxResult: protocol.OK(), Status: protocol.StatusRollbacking}, nil, nil
			}
			return &protocol.GlobalCommitResult{TxResult: protocol.OK()}, verdict.Head(), nil
		}
		require.NoError(t, w.Drain(context.Background()))
		w.one(slow)
		require.Equal(t, verdict, ext.ParseVerdict(slow.head))
	})
}

// Requests that wait for a leader must not keep a node from stopping.
func TestDrainingEndsWithoutALeader(t *testing.T) {
	inWorld(t, func(w *world) {
		waits := w.ask(&protocol.GlobalCommit{}, nil)
		began := time.Now()
		require.NoError(t, w.Drain(context.Background()))
		require.Less(t, time.Since(began), 2*time.Second)
		w.one(waits)
	})
}

// A stalled leader does not respond, although its connection looks alive. Once another node leads, the requests that
// were sent to the stalled leader are retried there, or fail. Late responses of the stalled leader are ignored.
func TestALeaderThatStandsStillIsNotWaitedFor(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stalled = true
		w.elect("far:1")
		commit := w.ask(&protocol.GlobalCommit{}, nil)
		register := w.ask(&protocol.BranchRegister{}, nil)
		w.elect("")
		time.Sleep(2 * time.Second)
		require.Zero(t, commit.count(), "nobody else may have it yet")
		w.stalled, w.remote = false, failing("", nil)
		w.elect("other:1")
		require.Zero(t, commit.count(), "the first may still tell that it leads no longer")
		time.Sleep(time.Second)
		synctest.Wait()
		w.one(commit)
		require.Len(t, w.sent, 3, "the commit was asked again")
		require.Contains(t, w.one(register).(*protocol.BranchRegisterResult).Message, "may have carried out the request")
		for _, done := range w.unanswered {
			done(w.remote(&protocol.GlobalCommit{}))
		}
		w.one(commit)
		w.one(register)
		require.NoError(t, w.Drain(context.Background()))
	})
}

// A request that another node has forwarded is either carried out here or refused. It is never forwarded again.
func TestForwardedRequestsAreNotForwarded(t *testing.T) {
	inWorld(t, func(w *world) {
		w.elect("far:1")
		var head map[string]string
		handle := func(m protocol.Message) bool {
			return w.Here().Handle(coordinator.Caller{}, m, nil, func(_ protocol.Message, h map[string]string) { head = h })
		}
		require.True(t, handle(&protocol.GlobalBegin{}))
		require.Equal(t, protocol.Unwritten, head[protocol.HeadAgain])
		require.False(t, handle(&protocol.RegisterTM{}))
		require.Empty(t, w.sent)
		w.elect("here:1")
		require.True(t, handle(&protocol.GlobalStatusRequest{}))
		synctest.Wait()
		require.Empty(t, head)
	})
}

// A node whose term has ended must not send phase-two requests.
func TestOrdersAreFenced(t *testing.T) {
	over := &term{ended: make(chan struct{})}
	var got error
	take := func(_ protocol.Message, err error) { got = err }
	Fenced(nobody{}, over).Send("", "", txn.SameApplication, nil, 0, take)
	require.ErrorContains(t, got, "nobody")
	close(over.ended)
	Fenced(nobody{}, over).Send("", "", txn.SameApplication, nil, 0, take)
	require.ErrorIs(t, got, errOver)
}

// A client without another node repeats such a request at once, so the refusal itself must take a moment.
func TestAStoppingNodeWithoutALeaderSlowsItsClientsDown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stage.Store(stageDraining)
		began, told := time.Now(), make(chan map[string]string, 1)
		w.Handle(coordinator.Caller{Qiao: true}, &protocol.BranchRegister{}, nil, func(_ protocol.Message, head map[string]string) { told <- head })
		require.NotEmpty(t, (<-told)[protocol.HeadLeaving])
		require.NotZero(t, time.Since(began))
	})
}
