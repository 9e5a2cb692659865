// Package simdisk provides a deterministic in-memory disk for tests and the simulator. It lets them check how the
// journal recovers from failures.
//
// Create a disk with [New]. [Disk.Crash] simulates a power failure, which loses unsynced data sector by sector.
// [Disk.Kill] simulates the death of the process, and [Disk.Fail] injects I/O errors.
package simdisk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/qiao-tx/qiao/storage/journal"
)

// sectorBytes is the size in bytes of the unit that a disk writes atomically.
const sectorBytes = 512

// Disk implements journal.Disk in memory. It is not safe for concurrent use.
type Disk struct {
	files map[string]*content
	// removed holds the deleted files, which may reappear after a crash.
	removed map[string]*content
	// generation counts the calls of Kill and Crash. A file handle works only in the generation in which it was opened.
	generation int
	// Fail, if set, is called before each operation ("create", "remove", "write" or "sync"). If it returns an error,
	// the operation fails with that error. A failed write is still carried out in part.
	Fail func(operation, name string) error
	// Syncs counts the successful syncs, and Written counts the bytes written.
	Syncs, Written int
}

// content holds two versions of a file's data: the version on the disk, and the version in the kernel's page cache.
type content struct {
	// durable is the data that survives a crash.
	durable []byte
	// cached is the data that reads return, including unsynced writes.
	cached []byte
	// dirty holds the numbers of the sectors in which cached may differ from durable. The value is true if the next
	// sync will write the sector. It is false if a failed sync has dropped the sector: later syncs assume that it is
	// already written, and skip it.
	dirty map[int]bool
}

// New returns an empty disk.
func New() *Disk { return &Disk{files: map[string]*content{}, removed: map[string]*content{}} }

var _ journal.Disk = (*Disk)(nil)

// injectFault returns the error that Fail injects into an operation, or nil.
func (d *Disk) injectFault(operation, name string) error {
	if d.Fail == nil {
		return nil
	}
	return d.Fail(operation, name)
}

// Names implements journal.Disk.
func (d *Disk) Names() ([]string, error) { return slices.Sorted(maps.Keys(d.files)), nil }

// Create implements journal.Disk.
func (d *Disk) Create(name string, size int64) (journal.File, error) {
	if err := d.injectFault("create", name); err != nil {
		return nil, err
	}
	d.files[name] = &content{durable: make([]byte, size), cached: make([]byte, size), dirty: map[int]bool{}}
	delete(d.removed, name)
	return d.Open(name)
}

// Open implements journal.Disk.
func (d *Disk) Open(name string) (journal.File, error) {
	c := d.files[name]
	if c == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return &file{disk: d, name: name, content: c, generation: d.generation}, nil
}

// Remove implements journal.Disk.
func (d *Disk) Remove(name string) error {
	if err := d.injectFault("remove", name); err != nil {
		return err
	}
	d.removed[name] = d.files[name]
	delete(d.files, name)
	return nil
}

// Kill simulates the death of the process while the machine keeps running. All open files become unusable. Unsynced
// writes stay readable, but a later Crash can still lose them.
func (d *Disk) Kill() { d.generation++ }

// Crash simulates a power failure. Each unsynced sector randomly keeps its old or its new content, and each removed
// file may reappear. All open files become unusable.
func (d *Disk) Crash(random *rand.Rand) {
	d.generation++
	for _, name := range slices.Sorted(maps.Keys(d.removed)) {
		if random.IntN(2) == 0 {
			d.files[name] = d.removed[name]
		}
	}
	clear(d.removed)
	for _, name := range slices.Sorted(maps.Keys(d.files)) {
		c := d.files[name]
		for _, s := range slices.Sorted(maps.Keys(c.dirty)) {
			from := s * sectorBytes
			to := min((s+1)*sectorBytes, len(c.cached))
			if c.dirty[s] && random.IntN(2) == 0 {
				copy(c.durable[from:to], c.cached[from:to])
			} else {
				copy(c.cached[from:to], c.durable[from:to])
			}
		}
		clear(c.dirty)
	}
}

// Clone returns a new disk with a copy of the durable content of each file.
func (d *Disk) Clone() *Disk {
	c := New()
	for name, f := range d.files {
		c.files[name] = &content{durable: slices.Clone(f.durable), cached: slices.Clone(f.durable), dirty: map[int]bool{}}
	}
	return c
}

// Bytes returns the durable content of a file without copying it, so that a test can corrupt it. Call Reload
// afterwards.
func (d *Disk) Bytes(name string) []byte { return d.files[name].durable }

// Reload makes changes to the result of Bytes visible to readers. It discards unsynced writes.
func (d *Disk) Reload() {
	for _, c := range d.files {
		copy(c.cached, c.durable)
	}
}

// Drop removes a file for good. Unlike after Remove, a crash does not bring the file back.
func (d *Disk) Drop(name string) { delete(d.files, name) }

// file is an open handle of a file on a Disk. It implements journal.File.
type file struct {
	disk    *Disk
	name    string
	content *content
	// generation is the value of disk.generation when the file was opened.
	generation int
	closed     bool
}

var errStaleHandle = errors.New("the file was opened before a crash, or is closed")

func (f *file) checkUsable() error {
	if f.closed || f.generation != f.disk.generation {
		return errStaleHandle
	}
	return nil
}

func (f *file) Size() int64 { return int64(len(f.content.cached)) }

func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.checkUsable(); err != nil {
		return 0, err
	}
	n := copy(p, f.content.cached[offset:])
	if n < len(p) {
		return n, io.ErrUnexpectedEOF
	}
	return n, nil
}

func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	if err := f.checkUsable(); err != nil {
		return 0, err
	}
	if end := offset + int64(len(p)); end > f.Size() {
		return 0, fmt.Errorf("write %s up to %d of %d bytes", f.name, end, f.Size())
	}
	fault := f.disk.injectFault("write", f.name)
	if fault != nil {
		p = p[:len(p)/2]
	}
	copy(f.content.cached[offset:], p)
	for s := int(offset) / sectorBytes; s*sectorBytes < int(offset)+len(p); s++ {
		f.content.dirty[s] = true
	}
	f.disk.Written += len(p)
	return len(p), fault
}

func (f *file) Sync() error {
	if err := f.checkUsable(); err != nil {
		return err
	}
	fault := f.disk.injectFault("sync", f.name)
	for s, pending := range f.content.dirty {
		if fault != nil || !pending { // A failed sync drops the sector, and later syncs skip it.
			f.content.dirty[s] = false
			continue
		}
		from := s * sectorBytes
		to := min((s+1)*sectorBytes, len(f.content.cached))
		copy(f.content.durable[from:to], f.content.cached[from:to])
		delete(f.content.dirty, s)
	}
	if fault != nil {
		return fault
	}
	f.disk.Syncs++
	return nil
}

func (f *file) Close() error {
	f.closed = true
	return nil
}
