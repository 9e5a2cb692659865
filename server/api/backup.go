package api

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// Download is an answer that is a file instead of JSON.
type Download interface {
	io.WriterTo
	io.Closer
}

// backup answers with all that the store holds.
func (s *Server) backup(context.Context, *request) (any, error) {
	if s.cfg.Backup == nil {
		return nil, failed(operator.CodeRefused, "back it up with the tools of that database: see docs/upgrading.md",
			"the transactions of this server are in "+s.cfg.Place)
	}
	if err := s.cfg.Ready(); err != nil {
		return nil, failed(operator.CodeUnavailable, "ask again, or another node", "this server is not ready: "+err.Error())
	}
	return s.cfg.Backup()
}

// downloadPause is how long a client may take for a piece of a download.
const downloadPause = time.Minute

// send answers with a file. Its end has a checksum by which the client sees whether it has all.
func (s *Server) send(w http.ResponseWriter, d Download) {
	defer d.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	if _, err := d.WriteTo(&deadlineWriter{w, http.NewResponseController(w)}); err != nil {
		s.cfg.Logger.Warn("a download was interrupted", "error", err)
		panic(http.ErrAbortHandler) // a regular end of the answer would look like a success
	}
}

// deadlineWriter writes to a client for as long as that reads.
type deadlineWriter struct {
	http.ResponseWriter
	connection *http.ResponseController
}

func (p *deadlineWriter) Write(b []byte) (int, error) {
	// Where it is not possible there is no deadline either.
	_ = p.connection.SetWriteDeadline(time.Now().Add(downloadPause))
	return p.ResponseWriter.Write(b)
}
