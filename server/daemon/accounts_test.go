package daemon

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

// leaderless is a store that refuses the first writes of a note, like a cluster without a leader.
type leaderless struct {
	*memory.Store
	times int
}

func (l *leaderless) SwapNote(ctx context.Context, old string, n storage.Note) error {
	l.times--
	if l.times >= 0 {
		return storage.ErrUnavailable
	}
	return l.Store.SwapNote(ctx, old, n)
}

// A change of the credentials reaches the audit record, even if the cluster has no leader when the file is read.
func TestChangedCredentialsAreOnRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notes := &leaderless{memory.New(), 3}
		s := &coordinatorServer{gateway: new(gateway.Server), notes: notes, address: "10.0.0.1:8091"}
		s.onCredentialsChanged(t.Context(), "shop added")
		records, err := audit.List(t.Context(), notes, "")
		require.NoError(t, err)
		require.Len(t, records, 1)
		require.Equal(t, "shop added", records[0].Reason)
	})
}
