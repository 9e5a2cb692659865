package load

import (
	"os"
	"syscall"
)

// syncData flushes written data to disk. fdatasync is enough, because the file's size does not change.
func syncData(file *os.File) error { return syscall.Fdatasync(int(file.Fd())) }
