package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	// removeStep is how much of a file is given back at once. A file system may keep everyone's sync waiting until the
	// space that it frees is discarded: 64 MiB took ext4 with that option 60 to 100 ms, and 1 MiB about one.
	removeStep = 1 << 20
	// removePause leaves the disk to the log between two steps.
	removePause = 5 * time.Millisecond
)

// Remover removes files beside a log that nobody reads any more, in a goroutine of its own and piece by piece. Until it
// comes to them they are in a directory of its own, from which a crash removes none.
type Remover struct {
	trash   string
	failed  func(error)
	sync    func(*os.File) error
	mu      sync.Mutex
	count   int
	wake    chan struct{} // of capacity 1
	closing chan struct{}
	running sync.WaitGroup
}

// NewRemover returns a Remover that keeps what it has still to remove in the directory trash, and begins with what is
// there. What cannot be removed it tells to failed, and leaves to the next start.
func NewRemover(trash string, failed func(error)) (*Remover, error) {
	if err := os.MkdirAll(trash, 0o700); err != nil {
		return nil, err
	}
	r := &Remover{trash: trash, failed: failed, sync: (*os.File).Sync, wake: make(chan struct{}, 1), closing: make(chan struct{})}
	r.running.Go(r.run)
	return r, nil
}

// Remove takes a file away from its place at once.
func (r *Remover) Remove(path string) error {
	r.mu.Lock()
	r.count++
	name := fmt.Sprintf("%d-%d-%s", time.Now().UnixNano(), r.count, filepath.Base(path))
	r.mu.Unlock()
	if err := os.Rename(path, filepath.Join(r.trash, name)); err != nil {
		return err
	}
	select {
	case r.wake <- struct{}{}:
	default:
	}
	return nil
}

// Close removes what is left without pausing, and ends.
func (r *Remover) Close() {
	close(r.closing)
	r.running.Wait()
}

func (r *Remover) run() {
	for {
		r.removeAll()
		select {
		case <-r.wake:
		case <-r.closing:
			r.removeAll()
			return
		}
	}
}

func (r *Remover) removeAll() {
	entries, err := os.ReadDir(r.trash)
	for _, e := range entries {
		path := filepath.Join(r.trash, e.Name())
		if !e.IsDir() {
			err = errors.Join(err, r.shrink(path))
		}
		err = errors.Join(err, os.RemoveAll(path))
	}
	if err != nil {
		r.failed(err)
	}
}

// shrink gives back all of a file but its first step.
func (r *Remover) shrink(path string) (err error) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	for size := info.Size() - removeStep; size > 0 && r.pause(); size -= removeStep {
		if err := errors.Join(file.Truncate(size), r.sync(file)); err != nil {
			return err
		}
	}
	return nil
}

// pause pauses, and reports whether the store goes on.
func (r *Remover) pause() bool {
	select {
	case <-r.closing:
		return false
	case <-time.After(removePause):
		return true
	}
}
