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

// programs holds the contents of the credentials file, which lists the applications that may register with this server.
// It reloads the file when the file changes.
type programs struct {
	file   string
	logger *slog.Logger
	// book is the latest valid content of the file.
	book atomic.Pointer[credentials.Book]
	// lastModTime is the modification time of the version that was read last, even if that version was invalid.
	read time.Time
}

// programsEvery is how often the credentials file is checked for changes.
const programsEvery = time.Second

// openPrograms loads the credentials file. It returns nil if file is empty, which means that the server admits every
// client that can connect.
func openPrograms(file string, logger *slog.Logger) (*programs, error) {
	if file == "" {
		return nil, nil
	}
	p := &programs{file: file, logger: logger}
	p.book.Store(new(credentials.Book))
	if _, err := p.refresh(); err != nil {
		return nil, fmt.Errorf("credentials-file: %s: %w", file, err)
	}
	return p, nil
}

// refresh reloads the file if its modification time has changed. It returns a description of the applications that
// changed, or "" if none did.
func (p *programs) refresh() (changes string, err error) {
	info, err := os.Stat(p.file)
	if err != nil {
		return "", err
	}
	if info.ModTime().Equal(p.read) {
		return "", nil
	}
	text, err := bounded.Text.ReadFile(p.file)
	if err != nil {
		return "", err
	}
	p.read = info.ModTime()
	book, err := credentials.Read(text, os.LookupEnv)
	if err != nil {
		return "", err
	}
	previous := p.book.Swap(book)
	return book.Since(previous), nil
}

// follow polls the file until ctx ends, and reloads it after each modification. If any application has changed, it
// calls changed with a description. An invalid file is logged, and the previous contents stay in effect.
func (p *programs) follow(ctx context.Context, changed func(changes string)) {
	tick := time.NewTicker(programsEvery)
	defer tick.Stop()
	told := ""
	modified := p.read
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// Wait until the file has been unchanged for one tick. A half-written file would disconnect the applications
		// that are not in it yet.
		if info, err := os.Stat(p.file); err == nil && !info.ModTime().Equal(modified) {
			modified = info.ModTime()
			continue
		}
		changes, err := p.refresh()
		if err != nil {
			if err.Error() != told {
				p.logger.Error("the changed credentials-file cannot be used; its last valid contents stay in force", "file", p.file, "error", err)
			}
			told = err.Error()
			continue
		}
		told = ""
		if changes != "" {
			p.logger.Info("the credentials-file was read again", "file", p.file, "changes", changes)
			changed(changes)
		}
	}
}
