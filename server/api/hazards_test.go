package api

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/hazards"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// loadCountingStore is a store that counts the calls of Load.
type loadCountingStore struct {
	storage.Store
	loads *int
}

func (s loadCountingStore) Load(ctx context.Context, x string) (storage.State, error) {
	*s.loads++
	return s.Store.Load(ctx, x)
}

func TestTheBusinessKeyOfAReportIsLookedUpOnce(t *testing.T) {
	loads := 0
	recorder := hazards.New(slog.New(slog.DiscardHandler), func() time.Time { return time.Now().Add(-time.Hour) })
	w := newWorld(t, func(cfg *Config) {
		cfg.Hazards = recorder
		cfg.Store = loadCountingStore{cfg.Store, &loads}
	})
	x := w.begin(func(g *storage.Global) { g.Labels = g.Labels.With(storage.LabelKey, "order-7") })
	for _, reported := range []string{"no XID", node + ":5", x, x} {
		recorder.Add("stock", ext.Hazard{Kind: ext.HazardLostXID, XID: reported}, 1)
	}
	for range 3 {
		o, err := w.Overview(t.Context())
		require.NoError(t, err)
		var keys []string
		for _, e := range o.Hazards[0].Examples {
			keys = append(keys, e.Key)
		}
		require.Equal(t, []string{"order-7", "order-7", "", ""}, keys)
	}
	require.Equal(t, 2, loads)

	d, err := w.Transaction(t.Context(), x)
	require.NoError(t, err)
	require.Equal(t, "order-7", d.Progress.Hazards[0].Key)
}

func TestARevocationIsAnEventAndNoBranch(t *testing.T) {
	w := newWorld(t)
	x := w.begin(nil)
	require.NoError(t, w.store.Apply(t.Context(), &storage.Batch{XID: x, Revision: 1, Add: []storage.Branch{
		{
			ID: 2001, Type: protocol.TypeXA, Status: protocol.BranchPhaseOneRDONLY, ClientID: "stock:10.0.0.1:4000",
			ResourceID: txn.ClaimPrefix + ext.RevocationService, RequestKey: txn.ClaimPrefix + "7:1.", ApplicationData: "1",
		},
		{ID: 2002, Type: protocol.TypeTCC, ResourceID: "pay", ClientID: "shop:10.0.0.1:4000"},
	}}))
	d, err := w.Transaction(t.Context(), x)
	require.NoError(t, err)
	require.Equal(t, 1, d.Branches)
	require.Len(t, d.Parts, 1)
	require.Equal(t, operator.Event{Kind: operator.EventHandlerFailed, Service: "stock"}, d.Progress.Events[0])
}
