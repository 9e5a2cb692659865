package client_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/safeguard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/tm"
)

func TestAFlagOfWithoutTurnsOffOnlyItsSafeguard(t *testing.T) {
	for name, without := range map[string]client.Safeguard{
		"no flag": 0, "CheckedCommits": client.CheckedCommits, "StrictWrites": client.StrictWrites, "CommittedReads": client.CommittedReads,
		"PreparedBranches": client.PreparedBranches, "LiveInitiators": client.LiveInitiators, "FailFast": client.FailFast,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc := startTC(t)
				c := open(t, client.Config{Without: without}, tc)
				assert.Equal(t, without, c.RM().(safeguard.Provider).Without(), "the flags that data sources get")

				require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
				begin := ext.ParseBegin(requests[*protocol.GlobalBegin](tc)[0].Head)
				commit := ext.ParseCommit(requests[*protocol.GlobalCommit](tc)[0].Head)
				assert.Equal(t, without != client.CheckedCommits, begin.Checked)
				assert.Equal(t, without != client.CheckedCommits, commit.Checked)
				assert.Equal(t, without != client.LiveInitiators, begin.KeepAlive)
				assert.Equal(t, without != client.PreparedBranches, commit.RollbackOnXAFailure)

				tc.stop()
				took, err := timedRun(t, c)
				require.ErrorIs(t, err, tm.ErrUnavailable)
				assert.Equal(t, without != client.FailFast, took == 5*time.Second, "took %v", took)
			})
		})
	}
}

func TestSeatasCoordinatorNeedsCheckedCommitsOff(t *testing.T) {
	tc := startJavaTC(t)
	err := open(t, client.Config{}, tc).TM().Run(t.Context(), tm.Options{}, nothing)
	require.ErrorIs(t, err, tm.ErrRefused)
	require.ErrorContains(t, err, "Without: client.CheckedCommits")

	cfg, log := loggingConfig()
	cfg.Without = client.CheckedCommits
	c := open(t, cfg, tc)
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	require.NoError(t, c.Close(t.Context()))
	assert.Equal(t, 1, strings.Count(log.String(), "the coordinator is Seata's"))
}
