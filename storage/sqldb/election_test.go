package sqldb

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/election"
	"github.com/qiao-tx/qiao/internal/testing/electiontest"
	"github.com/qiao-tx/qiao/storage/shared"
)

// testElection runs the suite with nodes that use the given configurations in turn.
func testElection(t *testing.T, configs ...Config) {
	opened := 0
	electiontest.Run(t, func(t *testing.T, elects bool) shared.Electoral {
		cfg := configs[opened%len(configs)]
		opened++
		cfg.Elects = elects
		return open(t, cfg)
	})
}

func TestElection(t *testing.T) {
	onEach(t, func(t *testing.T, cfg Config) { testElection(t, cfg) })
}

func TestTheElectionSeesJavaAndTheServer(t *testing.T) {
	onEach(t, func(t *testing.T, cfg Config) {
		cfg.Elects = true
		s := open(t, cfg)
		before, err := s.Elect(t.Context(), election.Request{})
		require.NoError(t, err)
		require.False(t, before.Shared)
		require.Equal(t, s.dialect.serverID, s.serverID, "a failover must be noticed")

		_, err = s.db.ExecContext(t.Context(), "UPDATE distributed_lock SET lock_value='' WHERE lock_key='TxTimeoutCheck'")
		require.NoError(t, err)
		after, err := s.Elect(t.Context(), election.Request{})
		require.NoError(t, err)
		require.True(t, after.Shared)
		require.NotEqual(t, before.Outside, after.Outside)
	})
}
