// Package httpreply adds a receipt to the reply of an HTTP handler that runs in a global transaction. The receipt lists
// the work that the handler has done, so that the caller's commit can check it (see package carry). The middleware for
// net/http, gin and Connect uses this package.
//
// The receipt is complete only when the handler has returned, but HTTP sends the headers before the body. [Serve]
// therefore buffers the reply. If the reply has to start earlier, because it is large or the handler flushes it, the
// header carries a provisional receipt and the final receipt follows in a trailer.
//
// Start with [Serve] and the type writer. [ServeUnwrapped] is the fallback for a ResponseWriter that must not be
// wrapped.
package httpreply

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// trailerKey is the header key that makes net/http send the receipt as a trailer.
const trailerKey = http.TrailerPrefix + carry.KeyReceipt

// Serve runs the handler next, waits for the tasks that it has started with tm.Go, and adds the receipt to its reply. r
// must have the context that carry.Policy.Serve returned together with in.
//
// If the call fails although the handler has not set an error status, the caller must not see a success. Serve then
// replaces the reply with status 500, or aborts the reply if it has already started.
func Serve(base http.ResponseWriter, r *http.Request, in *carry.Incoming, next http.HandlerFunc) {
	w := &writer{base: base, in: in, scope: inflight.ScopeOf(r.Context()), isHead: r.Method == http.MethodHead}
	w.unsafeHTTP10 = !r.ProtoAtLeast(1, 1) && !IsSafe(r.Method)
	w.receiptPrefix = fmt.Sprint(xid.ID(xid.Active(r.Context())), " ")
	r = w.watchForwarding(r)
	in.Watch(r.Context(), time.Time{})

	originalHeader := maps.Clone(base.Header())
	receipt, err := in.Run(r.Context(), func() error {
		w.serve(next, r)
		w.adoptReceipt()
		if w.status == http.StatusAccepted && !IsSafe(r.Method) { // For a GET, 202 only means that earlier work is in progress.
			in.Accepted(r.Context(), r.Method, r.URL.Path)
		}
		return nil
	})

	w.mu.Lock()
	defer w.mu.Unlock()
	w.finished = true
	failed := err != nil && w.status < http.StatusBadRequest
	switch {
	case w.hijacked:
		// The handler has taken over the connection, so there is no place for a receipt.
	case w.headerSent:
		// The headers have already been sent, so the receipt goes into a trailer.
		setReceipt(base.Header(), trailerKey, receipt)
		if failed {
			abort(base)
		}
		_ = w.writeBuffered()
	case failed:
		// Replace the buffered reply with an error, and drop the headers that the handler has set.
		clear(base.Header())
		maps.Copy(base.Header(), originalHeader)
		_, notes, _ := strings.Cut(receipt, ", ") // The reply has no receipt to revoke, but its notes list the failed work.
		setReceipt(base.Header(), carry.KeyReceipt, notes)
		http.Error(base, errdoc.Strip(err.Error()), http.StatusInternalServerError)
	case w.status == 0:
		// The handler wrote nothing. Outer middleware may still write the reply, as Echo does for errors, so only set
		// the header.
		setReceipt(base.Header(), carry.KeyReceipt, receipt)
	default:
		_ = w.send(receipt)
	}
}

// serve calls next with the buffering writer. If next panics, serve releases the
// buffered output, because middleware that recovers from the panic must see
// everything that the handler wrote. The release happens before the scope, the
// record of the handler's work, ends. Ending the scope then tells the coordinator
// that the provisional receipt in the reply is no longer valid.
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

// setReceipt stores a non-empty receipt under key. A receipt in a header is shortened to fit a proxy's buffer; a
// trailer is not.
func setReceipt(header http.Header, key, receipt string) {
	if key != trailerKey {
		receipt = Fit(receipt, header)
	}
	if receipt != "" {
		header[key] = []string{receipt}
	}
}

// watchForwarding returns a copy of r that detects whether the handler forwards the transaction's headers to another
// service without using Qiao's transport, as a reverse proxy does. The call is then marked as relayed.
func (w *writer) watchForwarding(r *http.Request) *http.Request {
	watchedKey := carry.KeyCall
	if r.Header[watchedKey] == nil {
		watchedKey = xid.Key
	}
	received := r.Header.Get(watchedKey)
	return r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
		WroteHeaderField: func(key string, values []string) {
			if strings.EqualFold(key, watchedKey) && slices.Contains(values, received) {
				w.in.Relayed()
			}
		},
	}))
}

// adoptReceipt looks for a receipt that the handler has copied from another service's reply, as a reverse proxy does,
// and merges it into the handler's own receipt.
func (w *writer) adoptReceipt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.headerSent {
		w.adopt(w.base.Header()[trailerKey])
	} else {
		w.adopt(w.headerSnapshot[carry.KeyReceipt])
	}
}

// adopt merges the copied receipts into the handler's own receipt, if one of them belongs to the current transaction.
func (w *writer) adopt(receipts []string) {
	// A receipt of another transaction comes from a cached reply. It is ignored,
	// because the call would otherwise be treated like a call to a service that
	// sends no receipts.
	isOwn := func(value string) bool {
		receipt, _, _ := strings.Cut(value, ",") // Notes may follow the receipt after a comma.
		return strings.HasPrefix(receipt+" ", w.receiptPrefix)
	}
	if slices.ContainsFunc(receipts, isOwn) {
		w.in.Relayed(http.Header{carry.KeyReceipt: receipts})
	}
}

// NoteLateStatus handles a status that the handler sets after it has already set a
// successful one. The caller never sees the second status. If it is 500 or higher,
// NoteLateStatus fails the call.
// When an inner middleware recovers from a panic, this late status is the only sign
// of the panic that Qiao gets.
func NoteLateStatus(scope *inflight.Scope, status int) {
	if status >= http.StatusInternalServerError {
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
