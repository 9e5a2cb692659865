package disk

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// HasModes is false because Windows keeps a directory's permissions in an access control list, which Go's file modes do
// not show. SyncsNames is false because NTFS journals file names by itself, and cannot sync a directory.
const (
	HasModes   = false
	SyncsNames = false
)

// lockedByte is the position of the byte that is locked. It is far beyond the file's content, because Windows prevents
// other processes from reading a locked range.
var lockedByte = windows.Overlapped{OffsetHigh: 1 << 30}

// TryLock acquires an exclusive lock on a file without waiting. It returns ErrLocked if the file is already locked.
func TryLock(file *os.File) error { return lockAs(file, windows.LOCKFILE_EXCLUSIVE_LOCK) }

// TryLockShared acquires a shared lock, for reading, without waiting. It returns ErrLocked if the file is locked
// exclusively.
func TryLockShared(file *os.File) error { return lockAs(file, 0) }

func lockAs(file *os.File, lockMode uint32) error {
	at := lockedByte
	err := windows.LockFileEx(windows.Handle(file.Fd()), lockMode|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, &at)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return ErrLocked
	}
	return err
}

// Unlock releases the lock on a file.
func Unlock(file *os.File) error {
	at := lockedByte
	return windows.UnlockFileEx(windows.Handle(file.Fd()), 0, 1, 0, &at)
}

// SyncNames does nothing, because Windows makes file names durable by itself.
func SyncNames(string) error { return nil }

// FreeBytes returns the available space on the disk that holds dir.
func FreeBytes(dir string) (int64, error) {
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, err
	}
	var free uint64
	err = windows.GetDiskFreeSpaceEx(name, &free, nil, nil)
	return int64(free), err
}

func syncFile(fd uintptr) error {
	return os.NewSyscallError("FlushFileBuffers", windows.FlushFileBuffers(windows.Handle(fd)))
}

// IsFull reports whether err says that a disk, or the user's quota, has no space left. Windows never returns ENOSPC,
// but callers that check the free space themselves do.
func IsFull(err error) bool {
	return errors.Is(err, windows.ERROR_DISK_FULL) || errors.Is(err, windows.ERROR_HANDLE_DISK_FULL) ||
		errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED) || errors.Is(err, syscall.ENOSPC)
}

// OwnedByRoot returns false, because Windows has no root user.
func OwnedByRoot(os.FileInfo) bool { return false }
