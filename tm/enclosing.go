package tm

import (
	"context"
	"runtime"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// blockedTransaction returns the XID of an enclosing transaction that cannot be decided until the caller returns, or ""
// if there is none.
//
// A transaction that begins inside another transaction must not wait for the outer transaction's decision, because that
// would be a deadlock. The context alone does not show whether the outer transaction is blocked, since it is also
// passed to goroutines that run concurrently with that transaction. These goroutines can safely wait, and so can a
// handler that has already started its reply. So blockedTransaction also inspects the call stack.
func blockedTransaction(ctx context.Context) string {
	enclosing := enclosingXID(ctx)
	if enclosing == "" || inflight.Unawaited(ctx, enclosing) || !calledByTransaction() {
		return ""
	}
	return enclosing
}

// enclosingXID returns the XID of the transaction that ctx carries, or that it carried before Suspend.
func enclosingXID(ctx context.Context) string {
	if x := xid.Active(ctx); x != "" {
		return x
	}
	if t, ok := ctx.Value(txKey{}).(*Tx); ok && !t.hasEnded() {
		return t.xid
	}
	return inflight.HandlerXID(ctx)
}

// calledByTransaction reports whether the current goroutine is running the function of Run, a function started with Go,
// or a handler behind Qiao's middleware. It searches the call stack by function name, so the names below must be kept
// in sync with the code.
func calledByTransaction() bool {
	const sdk = "github.com/qiao-tx/qiao/"
	var callers [256]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	for {
		frame, more := frames.Next()
		switch frame.Function {
		case sdk + "tm.(*Manager).launch", sdk + "internal/inflight.(*Scope).Go.func1", sdk + "client/carry.(*Incoming).Run":
			return true
		}
		if !more {
			return false
		}
	}
}
