// Package simdisk is a deterministic in-memory disk for tests and the simulator. A crash loses unsynced data sector by
// sector, and faults can be injected.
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

// sector is what a disk writes whole or not at all.
const sector = 512

// Disk implements journal.Disk. It is for one goroutine.
type Disk struct {
	files map[string]*content
	// removed are files that may be there again after a crash.
	removed map[string]*content
	// opens counts the crashes: files that were opened before one fail.
	opens int
	// Fail, if set, is asked before each change and sync; an error is what the caller gets, and a
	// write that fails may have been done in part.
	Fail func(operation, name string) error
	// Syncs and Written count.
	Syncs, Written int
}

type content struct {
	durable []byte
	now     []byte
	// dirty are the sectors that may differ. False is one that a failed sync has dropped: the next one takes it for written.
	dirty map[int]bool
}

// New returns an empty disk.
func New() *Disk { return &Disk{files: map[string]*content{}, removed: map[string]*content{}} }

var _ journal.Disk = (*Disk)(nil)

func (d *Disk) may(operation, name string) error {
	if d.Fail == nil {
		return nil
	}
	return d.Fail(operation, name)
}

// Names implements journal.Disk.
func (d *Disk) Names() ([]string, error) { return slices.Sorted(maps.Keys(d.files)), nil }

// Create implements journal.Disk.
func (d *Disk) Create(name string, size int64) (journal.File, error) {
	if err := d.may("create", name); err != nil {
		return nil, err
	}
	d.files[name] = &content{durable: make([]byte, size), now: make([]byte, size), dirty: map[int]bool{}}
	delete(d.removed, name)
	return d.Open(name)
}

// Open implements journal.Disk.
func (d *Disk) Open(name string) (journal.File, error) {
	c := d.files[name]
	if c == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return &file{disk: d, name: name, content: c, opened: d.opens}, nil
}

// Remove implements journal.Disk.
func (d *Disk) Remove(name string) error {
	if err := d.may("remove", name); err != nil {
		return err
	}
	d.removed[name] = d.files[name]
	delete(d.files, name)
	return nil
}

// Kill ends the process, and nothing else: what it had written can be read, and is as durable as before.
func (d *Disk) Kill() { d.opens++ }

// Crash is a loss of power: each sector that was not synced has its old content or its new one, and
// each removed file may be there again. Open files are gone.
func (d *Disk) Crash(random *rand.Rand) {
	d.opens++
	for _, name := range slices.Sorted(maps.Keys(d.removed)) {
		if random.IntN(2) == 0 {
			d.files[name] = d.removed[name]
		}
	}
	clear(d.removed)
	for _, name := range slices.Sorted(maps.Keys(d.files)) {
		c := d.files[name]
		for _, s := range slices.Sorted(maps.Keys(c.dirty)) {
			from, to := s*sector, min((s+1)*sector, len(c.now))
			if c.dirty[s] && random.IntN(2) == 0 {
				copy(c.durable[from:to], c.now[from:to])
			} else {
				copy(c.now[from:to], c.durable[from:to])
			}
		}
		clear(c.dirty)
	}
}

// Clone is a copy of what is durable.
func (d *Disk) Clone() *Disk {
	c := New()
	for name, f := range d.files {
		c.files[name] = &content{durable: slices.Clone(f.durable), now: slices.Clone(f.durable), dirty: map[int]bool{}}
	}
	return c
}

// Bytes is the durable content of a file, to be damaged by a test.
func (d *Disk) Bytes(name string) []byte { return d.files[name].durable }

// Reload has readers see what a test has changed in Bytes.
func (d *Disk) Reload() {
	for _, c := range d.files {
		copy(c.now, c.durable)
	}
}

// Drop removes a file as if it had never been there.
func (d *Disk) Drop(name string) { delete(d.files, name) }

type file struct {
	disk    *Disk
	name    string
	content *content
	opened  int
	closed  bool
}

var errGone = errors.New("the file was opened before a crash, or is closed")

func (f *file) usable() error {
	if f.closed || f.opened != f.disk.opens {
		return errGone
	}
	return nil
}

func (f *file) Size() int64 { return int64(len(f.content.now)) }

func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.usable(); err != nil {
		return 0, err
	}
	n := copy(p, f.content.now[offset:])
	if n < len(p) {
		return n, io.ErrUnexpectedEOF
	}
	return n, nil
}

func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	if err := f.usable(); err != nil {
		return 0, err
	}
	if end := offset + int64(len(p)); end > f.Size() {
		return 0, fmt.Errorf("write %s up to %d of %d bytes", f.name, end, f.Size())
	}
	failed := f.disk.may("write", f.name)
	if failed != nil {
		p = p[:len(p)/2]
	}
	copy(f.content.now[offset:], p)
	for s := int(offset) / sector; s*sector < int(offset)+len(p); s++ {
		f.content.dirty[s] = true
	}
	f.disk.Written += len(p)
	return len(p), failed
}

func (f *file) Sync() error {
	if err := f.usable(); err != nil {
		return err
	}
	failed := f.disk.may("sync", f.name)
	for s, written := range f.content.dirty {
		if failed != nil || !written {
			f.content.dirty[s] = false
			continue
		}
		from, to := s*sector, min((s+1)*sector, len(f.content.now))
		copy(f.content.durable[from:to], f.content.now[from:to])
		delete(f.content.dirty, s)
	}
	if failed != nil {
		return failed
	}
	f.disk.Syncs++
	return nil
}

func (f *file) Close() error {
	f.closed = true
	return nil
}
