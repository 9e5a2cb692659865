package client_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// reportingTC starts a node that accepts hazard reports, but closes the connection for the first hangUps reports.
func reportingTC(t *testing.T, hangUps int64) (tc *fakeTC, counted *atomic.Int64) {
	tc = startTC(t)
	counted = new(atomic.Int64)
	var asked atomic.Int64
	tc.on(func(r rpc.Request) (answer, bool) {
		if ext.OpOf(r.Head) == ext.OpReportHazard {
			if asked.Add(1) <= hangUps {
				return answer{hangUp: true}, true
			}
			counted.Add(int64(ext.ParseReportHazard(r.Head).Count))
		}
		_, is := r.Message.(*protocol.RegisterTM)
		return answer{message: &protocol.RegisterTMResult{Identified: true}, head: ext.Welcome{Capabilities: ext.Node | ext.Reports}.Head()}, is
	})
	return tc, counted
}

// warningCounter counts the lines that its logger writes.
type warningCounter struct{ atomic.Int64 }

func (w *warningCounter) Write(line []byte) (int, error) {
	w.Add(1)
	return len(line), nil
}

func (w *warningCounter) config() client.Config {
	return client.Config{Logger: slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))}
}

func lateWriteAt(tc *fakeTC) ext.Hazard {
	return ext.Hazard{Kind: ext.HazardLateWrite, XID: tc.address + ":1"}
}

func TestHazardsAreCountedOnceByTheirCoordinator(t *testing.T) {
	tc, counted := reportingTC(t, 0)
	other, strays := reportingTC(t, 0)
	var lines warningCounter
	cfg := lines.config()
	clients := []*client.Client{open(t, cfg, tc), open(t, cfg, tc), open(t, client.Config{}, other)}
	for range 1000 {
		hazard.Report(t.Context(), lateWriteAt(tc))
	}
	hazard.Log(t.Context(), lateWriteAt(tc))
	for _, c := range clients {
		require.NoError(t, c.Close(t.Context()))
	}
	require.EqualValues(t, 1000, counted.Load())
	require.Less(t, len(requests[*protocol.GlobalLockQuery](tc)), 100)
	require.Zero(t, strays.Load())
	require.EqualValues(t, hazard.Examples, lines.Load())
}

// Behind a load balancer or a Kubernetes service, the address in an XID differs from the address that the client has
// dialled.
func TestHazardsFindACoordinatorThatAdvertisesAnotherAddress(t *testing.T) {
	tc, counted := reportingTC(t, 0)
	other, strays := reportingTC(t, 0)
	tc.mu.Lock()
	tc.advertised = "tc-0.internal:8091"
	tc.mu.Unlock()
	clients := []*client.Client{open(t, client.Config{}, tc), open(t, client.Config{}, other)}
	require.NoError(t, clients[0].TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardLateWrite, XID: xid.FromContext(ctx)})
		return nil
	}))
	for _, c := range clients {
		require.NoError(t, c.Close(t.Context()))
	}
	require.EqualValues(t, 1, counted.Load())
	require.Zero(t, strays.Load())
}

func TestHazardsOutliveAConnection(t *testing.T) {
	tc, counted := reportingTC(t, 1)
	open(t, client.Config{}, tc)
	hazard.Report(t.Context(), lateWriteAt(tc))
	require.Eventually(t, func() bool { return counted.Load() == 1 }, eventTimeout, 10*time.Millisecond)
}

func TestHazardsAreSentOnlyToNodesThatRecordThem(t *testing.T) {
	for _, java := range []bool{false, true} {
		tc := reserveTC(t)
		tc.java = java
		tc.start()
		var lines warningCounter
		c := open(t, lines.config(), tc)
		lines.Store(0) // the warning of Seata's coordinator
		hazard.Report(t.Context(), lateWriteAt(tc))
		require.NoError(t, c.Close(t.Context()))
		require.Empty(t, requests[*protocol.GlobalLockQuery](tc))
		require.EqualValues(t, 1, lines.Load())
	}
}

func TestWarningsAndProblemsAreBothSent(t *testing.T) {
	tc, counted := reportingTC(t, 0)
	c := open(t, client.Config{}, tc)
	hazard.Report(t.Context(), ext.Hazard{Kind: ext.HazardUndecided, XID: tc.address + ":1"})
	hazard.Report(t.Context(), ext.Hazard{Kind: ext.HazardHiddenError, XID: tc.address + ":1"})
	hazard.NoteUnverified(t.Context(), tc.address+":1", "POST stock/take")
	hazard.Report(t.Context(), lateWriteAt(tc))
	require.NoError(t, c.Close(t.Context()))
	require.EqualValues(t, 4, counted.Load())
}
