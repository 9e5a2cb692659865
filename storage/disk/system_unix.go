//go:build unix

package disk

import (
	"errors"
	"os"
	"syscall"
)

const (
	// HasModes is true if a directory's mode bits show who may write to it.
	HasModes = true
	// SyncsNames is true if a directory must be synced to make the name of a new file durable.
	SyncsNames = true
)

// TryLock acquires an exclusive lock on a file without waiting. It returns ErrLocked if the file is already locked.
func TryLock(file *os.File) error { return flock(file, syscall.LOCK_EX) }

// TryLockShared acquires a shared lock, for reading, without waiting. It returns ErrLocked if the file is locked
// exclusively.
func TryLockShared(file *os.File) error { return flock(file, syscall.LOCK_SH) }

func flock(file *os.File, lockMode int) error {
	err := syscall.Flock(int(file.Fd()), lockMode|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

// Unlock releases the lock on a file.
func Unlock(file *os.File) error { return syscall.Flock(int(file.Fd()), syscall.LOCK_UN) }

// SyncNames syncs a directory, so that the creation, renaming and deletion of its files are durable.
func SyncNames(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// FreeBytes returns the available space on the disk that holds dir.
func FreeBytes(dir string) (int64, error) {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		return 0, err
	}
	return int64(stat.Bavail) * int64(stat.Bsize), nil
}

// IsFull reports whether err says that a disk, or the user's quota, has no space left.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// OwnedByRoot reports whether a file belongs to the superuser.
func OwnedByRoot(info os.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Uid == 0
}
