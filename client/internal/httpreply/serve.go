// Package httpreply adds the receipt to the reply of an HTTP handler.
package httpreply

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

const trailerKey = http.TrailerPrefix + carry.KeyReceipt

// Serve calls next for the call in, whose context r has.
func Serve(base http.ResponseWriter, r *http.Request, in *carry.Incoming, next http.HandlerFunc) {
	w := &writer{base: base, in: in, scope: inflight.ScopeOf(r.Context()), head: r.Method == http.MethodHead}
	w.unframed = !r.ProtoAtLeast(1, 1) && !IsSafe(r.Method)
	w.prefix = fmt.Sprint(xid.ID(xid.FromContext(r.Context())), " ")
	r = w.watchForwarding(r)
	in.Watch(r.Context(), time.Time{})
	before := maps.Clone(base.Header())
	receipt, err := in.Run(r.Context(), func() error {
		w.serve(next, r)
		w.adoptReceipt()
		w.checkAccepted(r)
		return nil
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.finished = true
	failed := err != nil && w.status < http.StatusBadRequest
	switch {
	case w.hijacked:
	case w.sent:
		setReceipt(base.Header(), trailerKey, receipt)
		if failed {
			abort(base)
		}
		_ = w.writeHeld()
	case failed:
		clear(base.Header())
		maps.Copy(base.Header(), before)
		http.Error(base, errdoc.Strip(err.Error()), http.StatusInternalServerError)
	case w.status == 0: // outer middleware may still write the reply, as Echo does with errors
		setReceipt(base.Header(), carry.KeyReceipt, receipt)
	default:
		_ = w.send(receipt)
	}
}

// serve calls next. Whoever recovers from its panic must find what it has written, so that is passed on then. This
// precedes the end of the scope, which revokes the receipt of such a reply.
func (w *writer) serve(next http.HandlerFunc, r *http.Request) {
	returned := false
	defer func() {
		if !returned {
			w.mu.Lock()
			defer w.mu.Unlock()
			_ = w.release()
			w.finished = true
		}
	}()
	next(w.withOptionalMethods(), r)
	returned = true
}

func setReceipt(header http.Header, key, receipt string) {
	if key != trailerKey {
		receipt = Fit(receipt, header)
	}
	if receipt != "" {
		header[key] = []string{receipt}
	}
}

// watchForwarding notices if the handler sends the request's headers on without Qiao's transport.
func (w *writer) watchForwarding(r *http.Request) *http.Request {
	watched := carry.KeyCall
	if r.Header[watched] == nil {
		watched = xid.Key
	}
	received := r.Header.Get(watched)
	return r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
		WroteHeaderField: func(key string, values []string) {
			if strings.EqualFold(key, watched) && slices.Contains(values, received) {
				w.in.Relayed()
			}
		},
	}))
}

// adoptReceipt takes over a receipt that the handler has copied from another service's reply.
func (w *writer) adoptReceipt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sent {
		w.adopt(w.base.Header()[trailerKey])
	} else {
		w.adopt(w.header[carry.KeyReceipt])
	}
}

func (w *writer) adopt(receipts []string) {
	// Any other receipt is from a cache, and must not make the call unverified.
	isOwn := func(value string) bool {
		receipt, _, _ := strings.Cut(value, ",") // notes may follow
		return strings.HasPrefix(receipt+" ", w.prefix)
	}
	if slices.ContainsFunc(receipts, isOwn) {
		w.in.Relayed(http.Header{carry.KeyReceipt: receipts})
	}
}

// NoteLateStatus handles a status that comes after a successful one, so that the caller does not see it. That is all
// that Qiao learns of a panic which an inner middleware recovers from.
func NoteLateStatus(scope *inflight.Scope, status int) {
	if status >= http.StatusInternalServerError && scope.Has(preset.FinishedCalls) {
		scope.Fail(fmt.Errorf("the handler has set status %d after its reply had begun", status))
	}
}

// IsSafe reports whether a request with this method only reads, as RFC 9110 defines it.
func IsSafe(method string) bool {
	switch method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	return false
}

// checkAccepted reports a handler that promises work for later, when the transaction may have ended. In the reply to a
// safe method, the status only says that earlier work goes on.
func (w *writer) checkAccepted(r *http.Request) {
	ctx := r.Context()
	// Under other branch types, writes are no branches, so the scope does not see them.
	if !w.scope.Idle() || w.status != http.StatusAccepted || IsSafe(r.Method) || xid.BranchType(ctx) != xid.TypeAT {
		return
	}
	cause := fmt.Sprintf("%s %.200q answered 202 Accepted before it had done any work", r.Method, r.URL.Path)
	hazard.Report(ctx, ext.Hazard{Kind: ext.HazardEarlyReply, XID: xid.FromContext(ctx), Cause: cause, Call: r.Method + " " + r.URL.Path})
	if w.scope.Checked() {
		w.scope.Fail(errors.New(cause + "; " + ext.HazardEarlyReply.Remedy()))
	}
}
