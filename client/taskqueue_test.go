package client

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/internal/tracing"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

// hangingAction is a TCC action whose confirms hang until their context ends. Only the confirm of branch 0 returns
// immediately.
type hangingAction struct {
	t           *testing.T
	coordinator *rpc.Conn
	parks       bool

	mu            sync.Mutex
	running, peak int
	calls         map[int64]int
}

func (*hangingAction) ID() string                      { return "action" }
func (*hangingAction) BranchType() protocol.BranchType { return protocol.TypeTCC }
func (a *hangingAction) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	return a.Commit(ctx, b)
}

func (a *hangingAction) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	a.count(b.ID, 1)
	defer a.count(b.ID, -1)
	if b.ID == 0 {
		return protocol.BranchPhaseTwoCommitted, nil
	}
	if a.parks {
		phasetwo.Park(ctx)
	}
	<-ctx.Done()
	return protocol.BranchPhaseTwoCommitFailedRetryable, ctx.Err()
}

func (a *hangingAction) count(branch int64, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running += n
	a.peak = max(a.peak, a.running)
	a.calls[branch] += max(n, 0)
}

// serveHangingAction runs a dispatcher at one end of a pipe.
func serveHangingAction(t *testing.T, cfg Config) *hangingAction {
	cfg.ApplicationID = "app"
	cfg.Addresses = []string{"127.0.0.1:1"} // never dialled
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg, err := cfg.withDefaults()
	require.NoError(t, err)
	a, resources := &hangingAction{t: t, calls: map[int64]int{}}, rm.NewManager(cfg.Logger)
	require.NoError(t, resources.Add(a))
	d := newDispatcher(resources, new(tracing.Branches), cfg)
	near, far := net.Pipe()
	service := rpc.New(near, rpc.Options{Handler: func(c *rpc.Conn, r rpc.Request) { d.submit(t.Context(), c, r) }})
	a.coordinator = rpc.New(far, rpc.Options{})
	t.Cleanup(func() {
		service.Close(net.ErrClosed)
		a.coordinator.Close(net.ErrClosed)
		require.NoError(t, d.drain(context.Background()))
		require.Empty(t, d.queues)
		resources.Close()
	})
	return a
}

func confirm(branch int) protocol.Message {
	return &protocol.BranchCommit{BranchOrder: protocol.BranchOrder{XID: "h:1:2", BranchID: int64(branch), Type: protocol.TypeTCC, ResourceID: "action"}}
}

// hang sends confirm requests for n branches, all of which hang.
func (a *hangingAction) hang(n int) {
	for i := range n {
		a.coordinator.Go(confirm(1+i), 15*time.Second, func(protocol.Message, error) {})
	}
	synctest.Wait()
}

// delay returns how long the confirm of branch 0, which does not hang, takes.
func (a *hangingAction) delay() time.Duration {
	began := time.Now()
	_, err := a.coordinator.Call(a.t.Context(), confirm(0), nil)
	require.NoError(a.t, err)
	return time.Since(began)
}

func TestHangingCallsDelayAHealthyOneBriefly(t *testing.T) {
	for hanging, want := range map[int]time.Duration{15: 0, 16: 2 * time.Second, 63: 6 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			a := serveHangingAction(t, Config{})
			a.hang(hanging)
			require.Equal(t, want, a.delay(), "behind %d", hanging)
		})
	}
}

func TestRetriesOfHangingCallsLeaveRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hanging = 200
		a := serveHangingAction(t, Config{})
		for round := range 40 {
			a.hang(hanging)
			if round >= 10 { // by now, every hanging branch has had its first attempt
				require.Zero(t, a.delay())
			}
			time.Sleep(30 * time.Second)
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		require.Equal(t, 64, a.peak)
		for branch := range int64(hanging) {
			require.Greater(t, a.calls[1+branch], 1, "every branch is retried")
		}
	})
}

func TestParkedCallsDelayNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := serveHangingAction(t, Config{OrderConcurrency: 1})
		a.parks = true
		a.hang(100)
		require.Zero(t, a.delay())
	})
}

func TestAnExplicitConcurrencyIsNeverExceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := serveHangingAction(t, Config{OrderConcurrency: 20})
		a.hang(19)
		require.Zero(t, a.delay())
		a.hang(30)
		require.Equal(t, time.Minute, a.delay())
		a.mu.Lock()
		defer a.mu.Unlock()
		require.Equal(t, 20, a.peak)
	})
}
