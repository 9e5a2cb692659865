package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
)

// An application that may decide only its own transactions can take part in the transactions of other applications. Its
// attempts to decide them change nothing.
func TestOthersTransactionsAreNotItsToDecide(t *testing.T) {
	const why = "the application billing may decide only transactions that it has begun"
	billing := Caller{ClientID: "billing:10.0.0.9:5002", ApplicationID: "billing", Group: "group", OwnOnly: true}
	inBubble(t, shortTimes, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute) // begun by the application "app"
		joined := b.ask(billing, &protocol.BranchRegister{XID: x, Type: protocol.TypeTCC, ResourceID: "pay"}).message().(*protocol.BranchRegisterResult)
		require.Equal(t, protocol.ResultSuccess, joined.Code, joined.Message)

		commit := b.ask(billing, commitOf(x)).message().(*protocol.GlobalCommitResult)
		require.Equal(t, protocol.ResultFailed, commit.Code)
		require.Contains(t, commit.Message, why)
		require.Equal(t, protocol.StatusFinished, commit.Status, "which Java takes for a failure")
		rollback := b.ask(billing, rollbackOf(x)).message().(*protocol.GlobalRollbackResult)
		require.Equal(t, protocol.ResultFailed, rollback.Code)
		require.Contains(t, rollback.Message, why)
		report := b.ask(billing, &protocol.GlobalReport{Global: protocol.Global{XID: x}, Status: protocol.StatusCommitted}).message().(*protocol.GlobalReportResult)
		require.Equal(t, protocol.ResultFailed, report.Code)
		require.Equal(t, protocol.StatusBegin, b.status(x))

		own := java
		own.OwnOnly = true
		require.Equal(t, protocol.ResultSuccess, b.ask(own, rollbackOf(b.begin(time.Minute))).message().(*protocol.GlobalRollbackResult).Code)
	})
}
