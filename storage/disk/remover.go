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
	// removeStep is the number of bytes by which a file is truncated in one step. A file system may block all syncs
	// until it has discarded the freed blocks. On ext4 with the discard option, that took 60 to 100 ms for 64 MiB, and
	// about 1 ms for 1 MiB.
	removeStep = 1 << 20
	// removePause is the pause between two steps, in which the log can use the disk.
	removePause = 5 * time.Millisecond
)

// Remover deletes obsolete files, such as old log segments, without delaying the log's syncs.
//
// Remove moves a file into a trash directory. A background goroutine then truncates the file in small steps, and
// deletes it. Files that are in the trash during a crash stay there, and are deleted after the next start.
type Remover struct {
	trash   string
	onError func(error)
	sync    func(*os.File) error
	mu      sync.Mutex
	count   int           // guarded by mu; makes the names in the trash unique
	wake    chan struct{} // capacity 1; signals that the trash has a new file
	closing chan struct{}
	running sync.WaitGroup
}

// NewRemover starts a Remover that uses the directory trash, and begins by deleting any files already there. If a file
// cannot be deleted, the Remover calls failed with the error, and leaves the file for a later attempt.
func NewRemover(trash string, failed func(error)) (*Remover, error) {
	if err := os.MkdirAll(trash, 0o700); err != nil {
		return nil, err
	}
	r := &Remover{trash: trash, onError: failed, sync: (*os.File).Sync, wake: make(chan struct{}, 1), closing: make(chan struct{})}
	r.running.Go(r.run)
	return r, nil
}

// Remove moves a file to the trash immediately. The file is deleted in the background.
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

// Close deletes the remaining files without pauses, and waits for the background goroutine to exit.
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
		r.onError(err)
	}
}

// shrink truncates a file step by step, until at most removeStep bytes are left or the Remover is closed.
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
	for size := info.Size() - removeStep; size > 0; size -= removeStep {
		if !r.pause() {
			break
		}
		if err := errors.Join(file.Truncate(size), r.sync(file)); err != nil {
			return err
		}
	}
	return nil
}

// pause waits for removePause. It returns false immediately if the Remover is being closed.
func (r *Remover) pause() bool {
	select {
	case <-r.closing:
		return false
	case <-time.After(removePause):
		return true
	}
}
