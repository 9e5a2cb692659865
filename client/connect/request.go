package connect

import (
	"context"
	"errors"
	"maps"
	"net"
	nethttp "net/http"
	"net/http/httptrace"
	"runtime"
	"sync"
	"sync/atomic"
	"weak"

	goconnect "connectrpc.com/connect"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// callWithHeaders calls next with the transaction's headers added to request, and restores the original headers
// afterwards. Restoring is necessary because the application may send the same request again outside of the
// transaction. Sending a copy would be simpler, but Connect cannot clone a request, and later interceptors may assert
// its type.
//
// If the transport may still be reading the headers, restoring them would be a data race. The original headers are then
// saved in unrestored, and restoreLate restores them when the request is next used.
func callWithHeaders(ctx context.Context, call *carry.Outgoing, next goconnect.UnaryFunc, request goconnect.AnyRequest) (goconnect.AnyResponse, error) {
	header := request.Header()
	original := header.Clone()
	writeHeaders(call, header)
	// If the headers are not restored below, save the originals for restoreLate.
	// They are keyed by the address of the branch type value that was just written,
	// and are dropped when that value is garbage collected.
	written := branchType(header)

	var attempts, headersWritten atomic.Int32
	cancelledBefore := ctx.Err() != nil
	restored := false
	defer func() {
		if !restored && len(written) > 0 {
			key := weak.Make(&written[0])
			unrestored.Store(key, original)
			runtime.AddCleanup(&written[0], unrestored.Delete, any(key))
		}
	}()
	response, err := next(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:      func(httptrace.GotConnInfo) { attempts.Add(1) },
		WroteHeaders: func() { headersWritten.Add(1) },
	}), request)

	// After an interrupted call, the transport may still be reading the headers. Restore them only if every attempt has
	// finished writing them, or if nothing was sent.
	answered := err == nil || goconnect.IsWireError(err)
	// A call that was not interrupted has returned only after its transport, so it
	// is treated like a call that sent nothing.
	unsent := cancelledBefore || dialFailed(err) || !interrupted(ctx, err)
	writes := headersWritten.Load()
	// A count of zero is not enough, because a transport may ignore httptrace.
	transportDone := writes == attempts.Load() && (writes > 0 || answered || unsent)
	if transportDone {
		clear(header)
		maps.Copy(header, original)
		restored = true
	}
	return response, err
}

// branchType returns the values of the branch type header. It indexes a plain map, because the key is in Seata's letter
// case, not in the canonical form that http.Header expects.
func branchType(header map[string][]string) []string { return header[xid.KeyBranchType] }

// interrupted reports whether a call may have returned before its transport did.
func interrupted(ctx context.Context, err error) bool {
	if ctx.Err() != nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return true
	}
	code := goconnect.CodeOf(err)
	return code == goconnect.CodeCanceled || code == goconnect.CodeDeadlineExceeded
}

func dialFailed(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// unrestored holds the original headers of the requests that callWithHeaders could not restore. The key is a weak
// pointer to the branch type value that was written to the request. Comparing pointers distinguishes that value from an
// equal value that a proxy is forwarding. An entry is deleted when the value is garbage collected.
var unrestored sync.Map

// restoreLate removes the transaction headers that an earlier call with the same request had to leave in place, and
// restores their original values.
func restoreLate(header nethttp.Header) {
	written := branchType(header)
	if len(written) == 0 {
		return
	}
	original, found := unrestored.Load(weak.Make(&written[0]))
	if !found {
		return
	}
	delete(header, xid.Key)
	delete(header, carry.KeyCall)
	delete(header, xid.KeyBranchType)
	for key, values := range original.(nethttp.Header) {
		if carry.IsKey(key) && header[key] == nil {
			header[key] = values
		}
	}
}
