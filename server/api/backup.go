package api

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// Download is a handler result that is streamed to the client as a file, instead of being encoded as JSON.
type Download interface {
	io.WriterTo
	io.Closer
}

// backup returns a backup of the whole store as a Download.
func (s *Server) backup(context.Context, *request) (any, error) {
	if s.cfg.Backup == nil {
		return nil, apiError(operator.CodeRefused, "back it up with the tools of that database: see docs/upgrading.md",
			"the transactions of this server are in "+s.cfg.Place)
	}
	if err := s.cfg.Ready(); err != nil {
		return nil, apiError(operator.CodeUnavailable, "ask again, or another node", "this server is not ready: "+err.Error())
	}
	return s.cfg.Backup()
}

// downloadWriteTimeout is how long a client may take to receive one chunk of a download.
const downloadWriteTimeout = time.Minute

// sendDownload streams a file to the client. A backup ends with a checksum, which lets the client verify that it is complete.
func (s *Server) sendDownload(w http.ResponseWriter, d Download) {
	defer d.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	if _, err := d.WriteTo(&deadlineWriter{w, http.NewResponseController(w)}); err != nil {
		s.cfg.Logger.Warn("a download was interrupted", "error", err)
		panic(http.ErrAbortHandler) // ending the response normally would look like success
	}
}

// deadlineWriter extends the connection's write deadline before each write. A download can therefore take any length of
// time, as long as the client keeps reading.
type deadlineWriter struct {
	http.ResponseWriter
	controller *http.ResponseController
}

func (w *deadlineWriter) Write(b []byte) (int, error) {
	// The error can be ignored: a connection that does not support deadlines has none to extend.
	_ = w.controller.SetWriteDeadline(time.Now().Add(downloadWriteTimeout))
	return w.ResponseWriter.Write(b)
}
