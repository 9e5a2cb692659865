package httpreply

import (
	"bufio"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/inflight"
)

// This file buffers the reply of an HTTP handler that runs in a global transaction.
// The reply must carry a receipt: a header that lists the handler's work, which the
// caller's commit verifies. That list is complete only when the handler and its
// tasks, the functions that it has started with tm.Go, have returned. A checked
// transaction rolls back if its receipts do not match its branches, so its replies
// are buffered longer.

// Limits on the buffered part of a reply's body, in bytes.
const (
	// bufferLimit is the amount that net/http buffers anyway.
	bufferLimit = 4 << 10
	// checkedBufferLimit applies in checked transactions, and after the handler has called tm.Go. It is larger so that the
	// final receipt usually goes into a header. Trailers are unreliable: proxies drop them, and decoders stop reading
	// before them.
	checkedBufferLimit = 1 << 20
	// wholeReplyLimit applies to a reply that must not begin before its handler has returned. See holdsWholeReply.
	wholeReplyLimit = 64 << 20
)

var errTooLongForHTTP10 = errors.New("the reply is too long for HTTP/1.0, over which a broken reply looks complete; " +
	"let the proxy speak HTTP/1.1 (nginx: proxy_http_version 1.1)")

// writer is the http.ResponseWriter that Serve passes to the handler. It buffers the status, headers and body until the
// handler returns, so that the final receipt can be added to the headers. If the buffer overflows or the handler
// flushes, writer starts the reply early with a provisional receipt.
type writer struct {
	base http.ResponseWriter
	// in is the incoming call, and scope tracks the work of its handler.
	in            *carry.Incoming
	scope         *inflight.Scope
	receiptPrefix string // receiptPrefix is the transaction's numeric ID and a space. All receipts of this transaction start with it.
	isHead        bool   // isHead is true if the request's method is HEAD.
	// unsafeHTTP10 is true if the request has an unsafe method, such as POST, and came over HTTP/1.0. That protocol can
	// end a reply by closing the connection, so the partial reply of a crashed process looks complete.
	unsafeHTTP10 bool

	// mu guards the fields below. It is needed because a task started with tm.Go may write while the handler returns.
	mu             sync.Mutex
	status         int         // status is 0 until the handler sets a status, writes or flushes.
	explicitStatus bool        // explicitStatus is true if the handler set the status with WriteHeader.
	headerSnapshot http.Header // headerSnapshot is a copy of the headers, taken when the status was set.
	contentLength  int64       // contentLength is the Content-Length in that snapshot, or -1.
	// written counts the body bytes that the handler has written.
	written int64
	// buffered is the part of the body that has not been passed to base yet.
	buffered []byte

	// headerSent is true once the status and headers have been passed to base. hijacked is true once the handler has
	// taken over the connection. finished is true once the handler has ended; later writes go directly to base.
	headerSent, hijacked, finished bool
}

func (w *writer) Header() http.Header { return w.base.Header() }

// Unwrap returns the underlying writer, for http.ResponseController.
func (w *writer) Unwrap() http.ResponseWriter { return w.base }

func (w *writer) WriteHeader(status int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	hasSuccessStatus := w.status != 0 && w.status < http.StatusBadRequest
	if hasSuccessStatus && !w.finished {
		NoteLateStatus(w.scope, status)
	}
	switch {
	case w.headerSent || w.finished:
		w.base.WriteHeader(status)
	case w.status != 0: // The status is already set, so ignore this call.
	case status == http.StatusSwitchingProtocols:
		w.recordStatus(status, true /* explicit */)
		_ = w.release()
	case status < http.StatusOK || status > 999: // Pass an informational or invalid status straight to base.
		w.base.WriteHeader(status)
	default:
		w.recordStatus(status, true /* explicit */)
	}
}

// recordStatus records the status and takes a snapshot of the headers. Only the first call has an effect.
func (w *writer) recordStatus(status int, explicit bool) {
	if w.status != 0 {
		return
	}
	w.status = status
	w.explicitStatus = explicit
	w.headerSnapshot = w.base.Header().Clone()
	w.contentLength = -1
	if n, err := strconv.ParseInt(w.headerSnapshot.Get("Content-Length"), 10, 64); err == nil {
		w.contentLength = n
	}
}

// bodyless reports whether the status forbids a body.
func (w *writer) bodyless() bool {
	return w.status == http.StatusNoContent || w.status == http.StatusNotModified
}

func (w *writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.finished || w.hijacked {
		return w.base.Write(p)
	}
	w.recordStatus(http.StatusOK, false /* explicit */)
	if len(p) > 0 && w.bodyless() {
		return 0, http.ErrBodyNotAllowed
	}
	w.written += int64(len(p))

	// With tasks, the latest write stays in the buffer, so that the reply cannot complete before the tasks do.
	keepLastWrite := w.scope.HasTasks()
	limit := 0
	switch {
	case w.contentLength >= 0 && w.written > w.contentLength:
		// The body exceeds Content-Length. Do not buffer it, so that base returns the error.
		keepLastWrite = false
	case w.headerSent:
		// The reply has already started, so the limit stays 0.
	case w.holdsWholeReply():
		if w.written > wholeReplyLimit {
			w.scope.Fail(errTooLongForHTTP10)
			return 0, errTooLongForHTTP10
		}
		limit = wholeReplyLimit
	case keepLastWrite || w.scope.Checked():
		limit = checkedBufferLimit
	default:
		limit = bufferLimit
	}

	if len(w.buffered)+len(p) > limit {
		if err := w.release(); err != nil {
			return 0, err
		}
		if !keepLastWrite {
			return w.base.Write(p)
		}
	}
	w.buffered = append(w.buffered, p...)
	return len(p), nil
}

func (w *writer) WriteString(s string) (int, error) { return w.Write([]byte(s)) }

// ReadFrom copies r to the reply through Write. The wrapper struct hides ReadFrom from io.Copy, which would otherwise
// call it again.
func (w *writer) ReadFrom(r io.Reader) (int64, error) { return io.Copy(struct{ io.Writer }{w}, r) }

func (w *writer) Flush() { _ = w.FlushError() }

// FlushError starts the reply and flushes it, unless the reply must stay buffered. http.ResponseController calls this
// method.
func (w *writer) FlushError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.finished {
		return http.NewResponseController(w.base).Flush()
	}

	w.recordStatus(http.StatusOK, false /* explicit */)
	bodyComplete := w.isHead || w.bodyless() || w.written == w.contentLength
	if bodyComplete && w.scope.HasTasks() {
		return nil // A flush would complete the reply, and the caller would continue while the tasks still run.
	}
	if w.ignoresFlush() {
		return nil
	}
	if err := w.release(); err != nil {
		return err
	}
	return http.NewResponseController(w.base).Flush()
}

// holdsWholeReply reports whether the reply stays buffered until the handler returns, even if it is a stream. Otherwise
// a checked transaction could commit half of the work of a handler whose process has died.
func (w *writer) holdsWholeReply() bool { return w.unsafeHTTP10 && w.scope.Checked() }

// ignoresFlush reports whether to ignore a flush, and keep the reply to an unsafe HTTP/1.0 request buffered until the
// handler returns. nginx, which uses HTTP/1.0 by default, would buffer such a reply anyway. A reply that the handler
// declares as a stream is flushed, unless the transaction is checked.
func (w *writer) ignoresFlush() bool {
	if !w.unsafeHTTP10 || w.headerSent {
		return false
	}
	isStream := strings.HasPrefix(w.headerSnapshot.Get("Content-Type"), "text/event-stream") ||
		w.headerSnapshot.Get("X-Accel-Buffering") == "no"
	return !isStream || w.holdsWholeReply()
}

// release passes everything that the handler has written so far to base. If this starts the reply, the headers carry a
// provisional receipt. w.mu must be held.
func (w *writer) release() error {
	if w.headerSent || w.status == 0 {
		return w.writeBuffered()
	}
	// A handler that acts as a proxy may have copied another service's receipt.
	// Merge it into this handler's receipt.
	w.adopt(w.headerSnapshot[carry.KeyReceipt])
	return w.send(w.in.Provisional())
}

// send passes the status, the headers with the receipt, and the buffered body to base. w.mu must be held.
//
// Headers that the handler changed after setting the status must not be sent with the status. send removes them
// temporarily and restores them afterwards, because they may be trailers.
func (w *writer) send(receipt string) error {
	w.headerSent = true
	baseHeader := w.base.Header()
	lateHeaders := http.Header{}
	for key, values := range baseHeader {
		if !slices.Equal(values, w.headerSnapshot[key]) {
			lateHeaders[key] = values
		}
	}

	clear(baseHeader)
	maps.Copy(baseHeader, w.headerSnapshot)
	setReceipt(baseHeader, carry.KeyReceipt, receipt)
	defer maps.Copy(baseHeader, lateHeaders)
	if w.explicitStatus {
		w.base.WriteHeader(w.status)
	}
	return w.writeBuffered()
}

// writeBuffered passes the buffered part of the body to base. w.mu must be held.
func (w *writer) writeBuffered() (err error) {
	if len(w.buffered) > 0 {
		_, err = w.base.Write(w.buffered)
		w.buffered = nil
	}
	return err
}

// CloseNotify implements http.CloseNotifier. That interface is deprecated, but gin has a type assertion for it.
func (w *writer) CloseNotify() <-chan bool {
	if n, ok := findWriter[interface{ CloseNotify() <-chan bool }](w.base); ok {
		return n.CloseNotify()
	}
	return nil
}

// hijacker adds the method Hijack to a writer.
type hijacker struct{ *writer }

func (w hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.release(); err != nil {
		return nil, nil, err
	}
	w.in.Unwatch() // After a hijack, a closed connection does not mean that the caller has given up on the reply.
	conn, buffers, err := http.NewResponseController(w.base).Hijack()
	if err == nil {
		w.hijacked = true
	}
	return conn, buffers, err
}

// withOptionalMethods returns w with the methods Hijack and Push added, each only if base supports it. Handlers check
// for these methods to distinguish HTTP/1 from HTTP/2.
func (w *writer) withOptionalMethods() http.ResponseWriter {
	_, canHijack := findWriter[http.Hijacker](w.base)
	pusher, canPush := w.base.(http.Pusher)
	switch {
	case canHijack && canPush:
		return struct {
			hijacker
			http.Pusher
		}{hijacker{w}, pusher}
	case canHijack:
		return hijacker{w}
	case canPush:
		return struct {
			*writer
			http.Pusher
		}{w, pusher}
	}
	return w
}

// findWriter returns the first writer of type T among w and the writers that it wraps.
func findWriter[T any](w http.ResponseWriter) (T, bool) {
	found, ok := w.(T)
	if wrapper, wraps := w.(interface{ Unwrap() http.ResponseWriter }); wraps && !ok {
		return findWriter[T](wrapper.Unwrap())
	}
	return found, ok
}
