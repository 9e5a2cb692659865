package daemon

import (
	"io"

	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/server/api"
	"github.com/qiao-tx/qiao/server/backup"
	"github.com/qiao-tx/qiao/storage/replica"
)

// backups returns the function with which the API takes a backup of the running embedded store. It returns nil for
// other stores, such as a database.
func (s *coordinatorServer) backups() func() (api.Download, error) {
	store, ok := s.store.(*replica.Store)
	if s.node != nil {
		store = s.node
		ok = true
	}
	if !ok {
		return nil
	}
	return func() (api.Download, error) {
		saved, err := store.Save()
		if err != nil {
			return nil, err
		}
		return &download{saved, backup.Head{At: saved.At, Source: s.storePlace, Version: build.Read().Version}}, nil
	}
}

// download is a snapshot of the store that the API streams to a client as a backup.
type download struct {
	*replica.Saved
	head backup.Head
}

// WriteTo implements io.WriterTo. It always returns a count of 0, because the caller does not use the count.
func (d *download) WriteTo(w io.Writer) (int64, error) {
	return 0, backup.Write(w, d.head, d.Saved)
}
