package gin

import (
	"bufio"
	"net"
	nethttp "net/http"

	gogin "github.com/gin-gonic/gin"

	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/internal/inflight"
)

// writer is the gin.ResponseWriter that handlers get in a global transaction. The
// reply must carry a receipt, a header that lists the handler's work, and that list
// is complete only when the handler has returned. So writer writes to the field
// buffered, which holds back the reply until then. The embedded original writer only
// stores the status meanwhile.
type writer struct {
	gogin.ResponseWriter
	buffered nethttp.ResponseWriter
	scope    *inflight.Scope
	size     int // -1 until the header is written
}

func (w *writer) Unwrap() nethttp.ResponseWriter { return w.buffered }
func (w *writer) Size() int                      { return w.size }
func (w *writer) Written() bool                  { return w.size >= 0 }

func (w *writer) WriteHeader(status int) {
	if !w.Written() {
		w.ResponseWriter.WriteHeader(status)
	} else if w.Status() < nethttp.StatusBadRequest {
		// The caller will not see this second status. If it is a server error, it
		// may still have to fail the call.
		httpreply.NoteLateStatus(w.scope, status)
	}
}

func (w *writer) WriteHeaderNow() {
	if !w.Written() {
		w.size = 0
		w.buffered.WriteHeader(w.Status())
	}
}

func (w *writer) Write(p []byte) (int, error) {
	w.WriteHeaderNow()
	n, err := w.buffered.Write(p)
	w.size += n
	return n, err
}

func (w *writer) WriteString(s string) (int, error) { return w.Write([]byte(s)) }

func (w *writer) Flush() {
	w.WriteHeaderNow()
	_ = nethttp.NewResponseController(w.buffered).Flush()
}

func (w *writer) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.size = max(w.size, 0) // A hijacked reply counts as written.
	return nethttp.NewResponseController(w.buffered).Hijack()
}

// sink is the destination of the buffered reply, and passes it on to gin's original writer. It sends the header
// immediately only if the handler has written its header. Otherwise, outer middleware may still change the header.
type sink struct {
	gogin.ResponseWriter
	handlerWriter *writer
}

func (s sink) Unwrap() nethttp.ResponseWriter { return s.ResponseWriter }

func (s sink) WriteHeader(status int) {
	s.ResponseWriter.WriteHeader(status)
	if s.handlerWriter.Written() {
		s.WriteHeaderNow()
	}
}
