package testenv

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Disk is a small in-memory file system that a test can fill up, to simulate a full disk.
type Disk struct {
	t testing.TB
	// Dir is the mount point.
	Dir string
}

// SmallDisk mounts a file system of the given size in MiB. It is unmounted when the
// test ends, after any servers that were started on it have stopped. Mounting
// requires root; without that permission, the test is skipped, or fails in CI (see
// Missing).
func SmallDisk(t testing.TB, mib int) *Disk {
	t.Helper()
	Integration(t)
	dir, err := os.MkdirTemp("", "qiao-disk-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	err = mountTmpfs(dir, mib)
	if errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EACCES) || errors.Is(err, errors.ErrUnsupported) {
		Missing(t, fmt.Sprintf("a file system of its own (%v)", err), "run the tests as root, on Linux")
	}
	if err != nil {
		t.Fatalf("mount a file system: %v", err)
	}
	t.Cleanup(func() {
		if err := unmount(dir); err != nil {
			t.Error(err)
		}
	})
	return &Disk{t: t, Dir: dir}
}

// ballastPath returns the path of the file with which Fill takes up the free space.
func (d *Disk) ballastPath() string { return filepath.Join(d.Dir, "ballast") }

// Fill uses up all free space on the disk.
func (d *Disk) Fill() {
	d.t.Helper()
	f, err := os.Create(d.ballastPath())
	if err != nil {
		d.t.Fatal(err)
	}
	_, err = io.Copy(f, zeroReader{})
	if !errors.Is(err, syscall.ENOSPC) {
		d.t.Fatalf("fill the disk: %v", err)
	}
	_ = f.Close() // the write has already returned the expected error
}

// Free releases the space that Fill has used.
func (d *Disk) Free() {
	d.t.Helper()
	if err := os.Remove(d.ballastPath()); err != nil {
		d.t.Fatal(err)
	}
}

// zeroReader is a reader that returns an endless stream of zero bytes.
type zeroReader struct{}

func (zeroReader) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}
