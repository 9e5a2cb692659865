package carrytest

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Faults tests that server/txtest can inject faults into a framework's unary calls:
// a repeated call, a lost reply and a delayed call. serve must start a service that
// runs handler, and return a function that calls this service.
//
// Each run of the handler adds one branch. tx.Branches has a word for each: "known"
// if the caller has learned of the branch from a reply, and "orphan" if it has not.
func Faults(t *testing.T, serve func(handler Func) Func) {
	const coordinator = "faults:8091"
	x := xid.New(coordinator, lastID.Add(1))
	ctx, scope := inflight.Enter(xid.NewContext(t.Context(), x), ext.Call{XID: x, Path: "1.", Checked: true})
	tx := &Tx{scope: scope}
	remote := serve(tx.Write)

	// nextFault holds the fault for the next call. Each fault is injected only once.
	var nextFault atomic.Uint32
	removePlan := callfault.Install(coordinator, func(string, callfault.Kind, string) callfault.Fault {
		return callfault.Fault(nextFault.Swap(0))
	})
	defer removePlan()
	call := func(ctx context.Context, f callfault.Fault) error {
		nextFault.Store(uint32(f))
		return remote(ctx)
	}
	require.NoError(t, call(ctx, callfault.Repeat))
	require.Equal(t, "orphan known", tx.Branches())
	require.ErrorContains(t, call(inflight.AcceptErrors(ctx), callfault.LoseReply), "lost the reply")
	require.Equal(t, "orphan known orphan", tx.Branches())

	removeHold := callfault.InstallHold(coordinator, func(context.Context, string) error { return context.DeadlineExceeded })
	defer removeHold()
	require.ErrorContains(t, remote(ctx), "deadline exceeded")
	require.Equal(t, "orphan known orphan orphan", tx.Branches())
}
