package txn

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// A restored transaction does nothing by itself, whatever its status was, and its evidence gives the reason. When an
// operator resumes it, it continues as it was decided. An undecided transaction is then rolled back.
func TestRestoredTransactionsWait(t *testing.T) {
	at := time.Date(2026, 12, 21, 10, 0, 0, 0, time.UTC)
	machine := Machine{}.WithDefaults()
	far := at.AddDate(10, 0, 0).UnixMilli()
	for status, want := range map[protocol.GlobalStatus]struct {
		shown, resumed protocol.GlobalStatus
		reason         string
	}{
		protocol.StatusBegin:              {protocol.StatusStopRollbackOrRollbackRetry, protocol.StatusRollbackRetrying, "was not decided"},
		protocol.StatusAsyncCommitting:    {protocol.StatusStopCommitOrCommitRetry, protocol.StatusCommitRetrying, "was being committed"},
		protocol.StatusCommitRetrying:     {protocol.StatusStopCommitOrCommitRetry, protocol.StatusCommitRetrying, "was being committed"},
		protocol.StatusRollbacking:        {protocol.StatusStopRollbackOrRollbackRetry, protocol.StatusRollbackRetrying, "was being rolled back"},
		protocol.StatusTimeoutRollbacking: {protocol.StatusStopRollbackOrRollbackRetry, protocol.StatusTimeoutRollbackRetrying, "was being rolled back"},
		protocol.StatusRollbackFailed:     {protocol.StatusRollbackFailed, protocol.StatusRollbackRetrying, "waited for an operator"},
		protocol.StatusCommitFailed:       {protocol.StatusCommitFailed, protocol.StatusCommitRetrying, "waited for an operator"},
	} {
		t.Run(status.String(), func(t *testing.T) {
			before := storage.State{XID: testXID, Revision: 3, Global: storage.Global{
				ID: 1, Status: status, BeganAt: at.UnixMilli(), TimeoutMillis: 1000, DueAt: at.UnixMilli() + 1000, Attempts: 2,
				Evidence: "branch 7 at 2026-01-02T03:04:05Z: PhaseTwoRollbackFailedRetryable no connection",
			}, Branches: []storage.Branch{{ID: 7, Type: protocol.TypeAT, ResourceID: "db", LockKey: "t:1", Locked: true}}}
			s := Restored(before, at)
			require.Equal(t, before.Branches, s.Branches, "it keeps its locks")
			require.True(t, Parked(&s))
			require.Zero(t, s.Global.DueAt)
			require.Equal(t, want.shown, Status(&s))
			require.Equal(t, RestoredStatus(status), s.Global.Status)
			require.Equal(t, 2, Attempts(&s))
			problems := Problems(&s)
			require.Len(t, problems, 2)
			require.Contains(t, problems[0].Text, "restored from a backup of 2026-12-21T10:00:00Z, when it "+want.reason)
			require.EqualValues(t, 7, problems[1].Branch)

			for _, e := range []Event{Tick{}, Tick{Forced: true}, Commit{}, Rollback{}} {
				batch, _, err := machine.Step(s, far, e)
				require.NoError(t, err)
				require.Nil(t, batch, "%s changes it", e.kind())
			}
			ask := AskResume
			if !IsStopped(&s) {
				ask = AskRetry
			}
			batch, effects, err := machine.Step(s, far, Operate{Ask: ask})
			require.NoError(t, err)
			require.NotNil(t, batch)
			next, err := s.Apply(batch)
			require.NoError(t, err)
			require.Equal(t, want.resumed, next.Global.Status)
			require.NotEmpty(t, effects)
		})
	}
}
