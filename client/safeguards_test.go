package client_test

import (
	"bytes"
	"context"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/tm"
)

// A released preset never changes.
func TestTheSafeguardsOfPreset1(t *testing.T) {
	const want = client.CheckedCommits | client.FinishedCalls | client.FreshReplies | client.LastingTasks | client.PreparedBranches |
		client.LiveInitiators | client.StrictWrites | client.LockedReads | client.DecidedAnswers | client.SuccessfulCalls
	c := open(t, client.Config{Preset: 1}, startTC(t))
	assert.Equal(t, want, c.RM().(preset.Provider).Safeguards())
	assert.Equal(t, want, preset.OfProcess())
	require.NoError(t, c.Close(t.Context()))
	assert.Zero(t, preset.OfProcess())

	c = open(t, client.Config{Preset: 1, Without: client.LockedReads, TM: tm.Config{IgnoreRunningCalls: true}}, startTC(t))
	assert.Equal(t, want&^client.LockedReads&^client.FinishedCalls, c.RM().(preset.Provider).Safeguards())
}

func TestPreset2KeepsTheOtherSafeguardsOfPreset1(t *testing.T) {
	one := open(t, client.Config{Preset: 1}, startTC(t)).RM().(preset.Provider).Safeguards()
	two := open(t, client.Config{}, startTC(t)).RM().(preset.Provider).Safeguards()
	assert.Equal(t, one&^client.LockedReads|client.CommittedReads|client.FailFast|client.OneCoordinator|client.KeptUndoRecords|client.SettledSagas|client.HandledErrors|client.TimelyConflicts|preset.TestedReceipts, two)
}

func TestAnUnknownPresetIsRefused(t *testing.T) {
	for want, cfg := range map[string]client.Config{
		"no preset 3: the newest of this SDK is 2": {Preset: 3},
		"no preset -1": {Preset: -1},
		"set Preset":   {Without: client.LockedReads},
	} {
		cfg.Addresses = []string{"127.0.0.1:1"}
		cfg.ApplicationID = "orders"
		_, err := client.Open(t.Context(), cfg)
		assert.ErrorContains(t, err, want)
	}
}

func TestThePresetAtACoordinatorThatCannotCheck(t *testing.T) {
	nothing := func(context.Context) error { return nil }
	tc := startTC(t)
	err := open(t, client.Config{Preset: 1}, tc).TM().Run(t.Context(), tm.Options{}, nothing)
	require.ErrorContains(t, err, "Without: client.CheckedCommits")

	var log bytes.Buffer
	c := open(t, client.Config{Preset: 1, Without: client.CheckedCommits, Logger: slog.New(slog.NewTextHandler(&log, nil))}, tc)
	tc.forget()
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	assert.True(t, ext.ParseBegin(requests[*protocol.GlobalBegin](tc)[0].Head).KeepAlive)
	assert.True(t, ext.ParseCommit(requests[*protocol.GlobalCommit](tc)[0].Head).RollbackOnXAFailure)
	require.NoError(t, c.Close(t.Context()))
	assert.Contains(t, log.String(), "in spite of the preset")
}
