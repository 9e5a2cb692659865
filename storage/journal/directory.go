package journal

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/qiao-tx/qiao/storage/disk"
)

// Directory implements Disk with a directory of the file system. Its value is the directory's path.
type Directory string

// Names implements Disk.
func (d Directory) Names() ([]string, error) {
	entries, err := disk.ReadDir(string(d))
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}

// Create implements Disk. It preallocates the file, so that later appends change only its data and not its size.
func (d Directory) Create(name string, size int64) (File, error) {
	file, err := os.OpenFile(filepath.Join(string(d), name), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	if err := d.preallocate(file, size); err != nil {
		// Remove the file, which may have used up the disk's remaining space.
		return nil, errors.Join(err, file.Close(), os.Remove(file.Name()))
	}
	return &osFile{file, size}, nil
}

// preallocate gives a new file its size, and makes the file and its name durable.
func (d Directory) preallocate(file *os.File, size int64) error {
	if err := disk.Allocate(file, size); err != nil {
		return err
	}
	return errors.Join(file.Sync(), disk.SyncNames(string(d)))
}

// Open implements Disk.
func (d Directory) Open(name string) (File, error) { return d.open(name, os.O_RDWR) }

func (d Directory) open(name string, flags int) (File, error) {
	file, err := os.OpenFile(filepath.Join(string(d), name), flags, 0)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &osFile{file, info.Size()}, nil
}

// Remove implements Disk.
func (d Directory) Remove(name string) error { return os.Remove(filepath.Join(string(d), name)) }

// osFile implements File with a file of the operating system.
type osFile struct {
	*os.File
	size int64
}

func (f *osFile) Size() int64 { return f.size }

func (f *osFile) Sync() error { return disk.SyncData(f.Fd()) }
