package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/bounded"
	"github.com/qiao-tx/qiao/server/credentials"
)

// credentialsFile holds the contents of the credentials file, which lists the applications that may register with this server.
// It reloads the file when the file changes.
type credentialsFile struct {
	path   string
	logger *slog.Logger
	// book is the latest valid content of the file.
	book atomic.Pointer[credentials.Book]
	// lastModTime is the modification time of the version that was read last, even if that version was invalid.
	lastModTime time.Time
}

// credentialsPollInterval is how often the credentials file is checked for changes.
const credentialsPollInterval = time.Second

// openCredentialsFile loads the credentials file. It returns nil if file is empty, which means that the server admits every
// client that can connect.
func openCredentialsFile(file string, logger *slog.Logger) (*credentialsFile, error) {
	if file == "" {
		return nil, nil
	}
	p := &credentialsFile{path: file, logger: logger}
	p.book.Store(new(credentials.Book))
	if _, err := p.refresh(); err != nil {
		return nil, fmt.Errorf("credentials-file: %s: %w", file, err)
	}
	return p, nil
}

// refresh reloads the file if its modification time has changed. It returns a description of the applications that
// changed, or "" if none did.
func (p *credentialsFile) refresh() (changes string, err error) {
	info, err := os.Stat(p.path)
	if err != nil {
		return "", err
	}
	if info.ModTime().Equal(p.lastModTime) {
		return "", nil
	}
	text, err := bounded.Text.ReadFile(p.path)
	if err != nil {
		return "", err
	}
	p.lastModTime = info.ModTime()
	book, err := credentials.Read(text, os.LookupEnv)
	if err != nil {
		return "", err
	}
	previous := p.book.Swap(book)
	return book.Since(previous), nil
}

// follow polls the file until ctx ends, and reloads it after each modification. If any application has changed, it
// calls changed with a description. An invalid file is logged, and the previous contents stay in effect.
func (p *credentialsFile) follow(ctx context.Context, changed func(changes string)) {
	tick := time.NewTicker(credentialsPollInterval)
	defer tick.Stop()
	lastLoggedError := ""
	modified := p.lastModTime
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// Wait until the file has been unchanged for one tick. A half-written file would disconnect the applications
		// that are not in it yet.
		if info, err := os.Stat(p.path); err == nil && !info.ModTime().Equal(modified) {
			modified = info.ModTime()
			continue
		}
		changes, err := p.refresh()
		if err != nil {
			if err.Error() != lastLoggedError {
				p.logger.Error("the changed credentials-file cannot be used; its last valid contents stay in force", "file", p.path, "error", err)
			}
			lastLoggedError = err.Error()
			continue
		}
		lastLoggedError = ""
		if changes != "" {
			p.logger.Info("the credentials-file was read again", "file", p.path, "changes", changes)
			changed(changes)
		}
	}
}
