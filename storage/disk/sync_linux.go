package disk

import (
	"errors"
	"os"
	"syscall"
)

// SyncData makes the content of an open file durable, together with the metadata that is needed to read it (fdatasync).
func SyncData(fd uintptr) error {
	for {
		err := syscall.Fdatasync(int(fd))
		if err != syscall.EINTR {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

// writeAndWait combines the sync_file_range flags WAIT_BEFORE, WRITE and WAIT_AFTER. The call then writes all dirty
// pages, and waits for all writes to complete.
const writeAndWait = 1 | 2 | 4

// WriteOut flushes a file's data to the disk, and waits for that. It does not make the data durable, because it does
// not commit the file system's journal. That is intended: the log's syncs would have to wait for such a commit.
func WriteOut(file *os.File) error {
	for {
		err := syscall.SyncFileRange(int(file.Fd()), 0, 0, writeAndWait)
		if err != syscall.EINTR {
			return os.NewSyscallError("sync_file_range", err)
		}
	}
}

// Allocate reserves size bytes of disk space for a new file, which then reads as zeros.
func Allocate(file *os.File, size int64) error {
	for {
		err := syscall.Fallocate(int(file.Fd()), 0, 0, size)
		switch {
		case errors.Is(err, syscall.EINTR): // interrupted by the Go runtime's preemption signal
			continue
		case errors.Is(err, syscall.EOPNOTSUPP):
			return writeZeros(file, size)
		}
		return os.NewSyscallError("fallocate", err)
	}
}
