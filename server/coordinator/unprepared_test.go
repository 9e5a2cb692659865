package coordinator

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestCommitAfterAFailedXABranch(t *testing.T) {
	var log bytes.Buffer
	inBubble(t, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, func(t *testing.T, b *bench) {
		commitAfter := func(reported protocol.BranchStatus) (string, protocol.GlobalStatus) {
			x := b.begin(time.Minute)
			b.ask(java, &protocol.BranchReport{XID: x, BranchID: b.register(x, protocol.TypeXA, "orders", ""), Status: reported})
			return x, b.ask(java, commitOf(x)).message().(*protocol.GlobalCommitResult).Status
		}
		log.Reset()
		x, answer := commitAfter(protocol.BranchPhaseOnePrepareFailed)
		require.Equal(t, protocol.StatusTimeoutRollbacked, answer, "which Java takes for a failure")
		require.Equal(t, protocol.StatusRollbacked, b.status(x))

		x, answer = commitAfter(protocol.BranchPhaseOneFailed)
		require.Equal(t, protocol.StatusCommitted, answer)
		require.Contains(t, log.String(), "kind=failed-xa-branch xid="+x)

		x = b.begin(time.Minute)
		b.ask(java, &protocol.BranchReport{XID: x, BranchID: b.register(x, protocol.TypeXA, "orders", ""), Status: protocol.BranchPhaseOneFailed})
		b.askWith(ours, commitOf(x), ext.Commit{RollbackOnXAFailure: true}.Head())
		require.Equal(t, protocol.StatusRollbacked, b.status(x), "as an initiator with PreparedBranches asks")
	})
}
