package httpreply

import (
	"bufio"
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
	"github.com/qiao-tx/qiao/internal/preset"
)

// How much of a body is held back, in bytes.
const (
	// holdDefault is what net/http buffers anyway.
	holdDefault = 4 << 10
	// holdChecked applies in checked transactions and after tm.Go. Proxies drop trailers, and decoders stop before them.
	holdChecked = 1 << 20
)

// writer holds a reply back until its receipt is known.
type writer struct {
	base   http.ResponseWriter
	in     *carry.Incoming
	scope  *inflight.Scope
	prefix string // of the transaction's receipts
	head   bool   // the request's method is HEAD
	// unframed: the request may write and came over HTTP/1.0, where the reply of a process that dies looks complete.
	unframed bool

	// mu is needed because a task of tm.Go may write while the handler returns.
	mu       sync.Mutex
	status   int         // 0 until the handler writes
	explicit bool        // the status is from WriteHeader
	header   http.Header // as it was when the status was set
	length   int64       // its Content-Length, or -1
	written  int64
	held     []byte

	sent, hijacked, finished bool
}

func (w *writer) Header() http.Header { return w.base.Header() }

// Unwrap is for http.ResponseController.
func (w *writer) Unwrap() http.ResponseWriter { return w.base }

func (w *writer) WriteHeader(status int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.status != 0 && w.status < http.StatusBadRequest && !w.finished {
		NoteLateStatus(w.scope, status)
	}
	switch {
	case w.sent || w.finished:
		w.base.WriteHeader(status)
	case w.status != 0: // superfluous
	case status == http.StatusSwitchingProtocols:
		w.begin(status, true)
		_ = w.release()
	case status < http.StatusOK || status > 999: // informational or invalid
		w.base.WriteHeader(status)
	default:
		w.begin(status, true)
	}
}

func (w *writer) begin(status int, explicit bool) {
	if w.status != 0 {
		return
	}
	w.status, w.explicit, w.header, w.length = status, explicit, w.base.Header().Clone(), -1
	if n, err := strconv.ParseInt(w.header.Get("Content-Length"), 10, 64); err == nil {
		w.length = n
	}
}

func (w *writer) bodyless() bool {
	return w.status == http.StatusNoContent || w.status == http.StatusNotModified
}

func (w *writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.finished || w.hijacked {
		return w.base.Write(p)
	}
	w.begin(http.StatusOK, false)
	if len(p) > 0 && w.bodyless() {
		return 0, http.ErrBodyNotAllowed
	}
	w.written += int64(len(p))
	tasks, room := w.scope.HasTasks(), 0
	switch {
	case w.length >= 0 && w.written > w.length: // for base to refuse
		tasks = false
	case w.sent:
	case tasks || w.scope.Checked():
		room = holdChecked
	default:
		room = holdDefault
	}
	if len(w.held)+len(p) > room {
		if err := w.release(); err != nil {
			return 0, err
		}
		if !tasks { // otherwise the last write waits for them
			return w.base.Write(p)
		}
	}
	w.held = append(w.held, p...)
	return len(p), nil
}

func (w *writer) WriteString(s string) (int, error) { return w.Write([]byte(s)) }

func (w *writer) ReadFrom(r io.Reader) (int64, error) { return io.Copy(struct{ io.Writer }{w}, r) }

func (w *writer) Flush() { _ = w.FlushError() }

func (w *writer) FlushError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.finished {
		w.begin(http.StatusOK, false)
		if complete := w.head || w.bodyless() || w.written == w.length; complete && w.scope.HasTasks() {
			return nil // the caller would go on without them
		}
		if w.ignoresFlush() {
			return nil
		}
		if err := w.release(); err != nil {
			return err
		}
	}
	return http.NewResponseController(w.base).Flush()
}

// ignoresFlush reports whether an unframed reply waits for its handler. nginx, which speaks HTTP/1.0 by default, would
// buffer it anyway, unless the handler declares a stream.
func (w *writer) ignoresFlush() bool {
	declared := strings.HasPrefix(w.header.Get("Content-Type"), "text/event-stream") || w.header.Get("X-Accel-Buffering") == "no"
	return w.unframed && !w.sent && !declared && w.scope.Has(preset.FinishedCalls)
}

// release passes on what the handler has written so far.
func (w *writer) release() error {
	if w.sent || w.status == 0 {
		return w.writeHeld()
	}
	w.adopt(w.header[carry.KeyReceipt])
	return w.send(w.in.Provisional())
}

// send passes on the status and the held body. Headers that were changed after the status must not leave with it, but
// must be there afterwards, since they may be trailers.
func (w *writer) send(receipt string) error {
	w.sent = true
	live, late := w.base.Header(), http.Header{}
	for key, values := range live {
		if !slices.Equal(values, w.header[key]) {
			late[key] = values
		}
	}
	clear(live)
	maps.Copy(live, w.header)
	setReceipt(live, carry.KeyReceipt, receipt)
	defer maps.Copy(live, late)
	if w.explicit {
		w.base.WriteHeader(w.status)
	}
	return w.writeHeld()
}

func (w *writer) writeHeld() (err error) {
	if len(w.held) > 0 {
		_, err = w.base.Write(w.held)
		w.held = nil
	}
	return err
}

// CloseNotify is deprecated in net/http, but gin asserts it.
func (w *writer) CloseNotify() <-chan bool {
	if n, ok := find[interface{ CloseNotify() <-chan bool }](w.base); ok {
		return n.CloseNotify()
	}
	return nil
}

type hijacker struct{ *writer }

func (w hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.release(); err != nil {
		return nil, nil, err
	}
	w.in.Unwatch() // the connection's end says nothing about the reply any more
	conn, buffers, err := http.NewResponseController(w.base).Hijack()
	w.hijacked = w.hijacked || err == nil
	return conn, buffers, err
}

// withOptionalMethods adds Hijack and Push only where base has them: handlers tell HTTP/1 from HTTP/2 by these.
func (w *writer) withOptionalMethods() http.ResponseWriter {
	_, hijacks := find[http.Hijacker](w.base)
	pusher, pushes := w.base.(http.Pusher)
	switch {
	case hijacks && pushes:
		return struct {
			hijacker
			http.Pusher
		}{hijacker{w}, pusher}
	case hijacks:
		return hijacker{w}
	case pushes:
		return struct {
			*writer
			http.Pusher
		}{w, pusher}
	}
	return w
}

// find returns the first T among w and the writers that it wraps.
func find[T any](w http.ResponseWriter) (T, bool) {
	found, ok := w.(T)
	if wrapper, wraps := w.(interface{ Unwrap() http.ResponseWriter }); wraps && !ok {
		return find[T](wrapper.Unwrap())
	}
	return found, ok
}
