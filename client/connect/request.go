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

// callWithHeaders adds the transaction to the request's headers for one call. The caller may send the request again
// outside of the transaction, so it must not keep them. A copy would be simpler, but Connect cannot clone a request,
// and later interceptors may assert its type.
func callWithHeaders(ctx context.Context, call *carry.Outgoing, next goconnect.UnaryFunc, request goconnect.AnyRequest) (goconnect.AnyResponse, error) {
	header := request.Header()
	original := header.Clone()
	write(call, header)
	written := branchType(header)

	var attempts, sent atomic.Int32
	cancelled, restored := ctx.Err() != nil, false
	defer func() {
		if !restored && len(written) > 0 {
			key := weak.Make(&written[0])
			unrestored.Store(key, original)
			runtime.AddCleanup(&written[0], unrestored.Delete, any(key))
		}
	}()
	response, err := next(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:      func(httptrace.GotConnInfo) { attempts.Add(1) },
		WroteHeaders: func() { sent.Add(1) },
	}), request)
	// After a call that was cut short, the transport may still be reading the headers.
	answered, unsent := err == nil || goconnect.IsWireError(err), cancelled || dialFailed(err) || !interrupted(ctx, err)
	if n := sent.Load(); n == attempts.Load() && (n > 0 || answered || unsent) {
		clear(header)
		maps.Copy(header, original)
		restored = true
	}
	return response, err
}

// branchType takes a plain map, since the key is written in Seata's letter case, not the canonical one.
func branchType(header map[string][]string) []string { return header[xid.KeyBranchType] }

// interrupted reports whether a call may have returned before its transport did.
func interrupted(ctx context.Context, err error) bool {
	code := goconnect.CodeOf(err)
	return ctx.Err() != nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) ||
		code == goconnect.CodeCanceled || code == goconnect.CodeDeadlineExceeded
}

func dialFailed(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// unrestored has the original headers of the requests that still carry a transaction. A key is a weak pointer to a value
// that was written, which tells it from an equal one that a proxy forwards.
var unrestored sync.Map

// restoreLate removes the transaction that an earlier call had to leave in the headers.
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
