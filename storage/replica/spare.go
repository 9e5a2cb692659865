package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/qiao-tx/qiao/storage/disk"
	"github.com/qiao-tx/qiao/storage/journal"
)

// spareFile is the name of a preallocated file with the size of one log segment. When the disk is full, it is renamed
// to become the next segment. Decisions can then still be written, and a server can start, even if other programs have
// filled the disk.
//
// The file is renamed rather than deleted, because other programs might take the freed space a moment later.
const spareFile = "spare"

// logFiles is the journal.Disk on which a Store keeps its log. It deletes files gradually, through disk.Remover, and
// falls back to the spare file when the disk is full.
type logFiles struct {
	journal.Directory
	store *Store
}

// Remove implements journal.Disk.
func (f logFiles) Remove(name string) error {
	return f.store.remover.Remove(filepath.Join(string(f.Directory), name))
}

// Create implements journal.Disk.
func (f logFiles) Create(name string, size int64) (journal.File, error) {
	file, err := f.Directory.Create(name, size)
	if !disk.IsFull(err) {
		return file, err
	}
	if spare, spareErr := f.useSpare(name, size); spareErr == nil {
		return spare, nil
	}
	return nil, err
}

// useSpare turns the spare file into the log segment with the given name, and opens it.
func (f logFiles) useSpare(name string, size int64) (journal.File, error) {
	dataDir := f.store.dir.path
	spare := filepath.Join(dataDir, spareFile)
	info, err := os.Stat(spare)
	if err != nil {
		return nil, err
	}
	if info.Size() < size {
		return nil, syscall.ENOSPC
	}
	if err := os.Rename(spare, filepath.Join(string(f.Directory), name)); err != nil {
		return nil, err
	}
	if err := errors.Join(disk.SyncNames(string(f.Directory)), disk.SyncNames(dataDir)); err != nil {
		return nil, err
	}
	f.store.config.Logger.Warn("the disk is full, and the log is using its reserved space: free some space, or the server stops when the reserve is used up", "dir", dataDir)
	return f.Open(name)
}

// spareCheckInterval is how often a store checks that its spare file exists. The file is created in the background so
// that startup does not wait for another sync, and it must be created again after it has been used.
const spareCheckInterval = 20 * time.Second

// maintainSpare calls ensureSpare periodically until the store closes.
func (s *Store) maintainSpare() {
	for s.pause(spareCheckInterval) {
		if err := s.ensureSpare(); err != nil {
			s.config.Logger.Warn("the log could not reserve space for the case of a full disk", "cause", err)
		}
	}
}

// ensureSpare creates the spare file if it is missing, provided that Config.ReserveBytes remain free afterwards.
func (s *Store) ensureSpare() error {
	dir := s.dir.path
	size := s.config.SegmentBytes
	spare := filepath.Join(dir, spareFile)
	if _, err := os.Stat(spare); !errors.Is(err, fs.ErrNotExist) {
		return err // nil if the file exists
	}
	free, err := disk.FreeBytes(dir)
	if err != nil {
		return err
	}
	if free < s.config.ReserveBytes+size {
		return nil
	}

	err = createSpare(dir, size)
	if disk.IsFull(err) {
		return nil // other programs have taken the space meanwhile
	}
	return wrap("make the file "+spare, err)
}

// createSpare preallocates the spare file in dir. The file gets its final name only when it is complete.
func createSpare(dir string, size int64) error {
	file, err := journal.Directory(dir).Create(spareFile+unfinishedSuffix, size)
	if err != nil {
		return err
	}
	if err := file.Close(); err != nil {
		return err
	}
	spare := filepath.Join(dir, spareFile)
	return os.Rename(spare+unfinishedSuffix, spare)
}

// spaceNeeded returns a message that says how much free space a new store needs in order to accept transactions.
func (c *Config) spaceNeeded() string {
	logBytes := c.SegmentBytes
	reserve := max(c.ReserveBytes, 0)
	if reserve > 0 {
		logBytes += c.SegmentBytes // the spare file
	}
	logMiB := logBytes>>20 + 1 // 1 MiB extra for the small files
	reserveMiB := reserve >> 20
	text := fmt.Sprintf("the store needs %d MiB of free space (%d for its log, %d for disk-reserve-mib)",
		logMiB+reserveMiB, logMiB, reserveMiB)
	if free, err := disk.FreeBytes(c.Dir); err == nil {
		text += fmt.Sprintf(", and the disk has %d", free>>20)
	}
	return text + ": free some, or choose another directory"
}
