//go:build !linux

package disk

import "os"

// SyncData makes an open file durable.
func SyncData(fd uintptr) error { return syncFile(fd) }

// WriteOut waits until the data of a file has been written to the disk.
func WriteOut(file *os.File) error { return syncFile(file.Fd()) }

// Allocate reserves size bytes of disk space for a new file, by filling it with zeros.
func Allocate(file *os.File, size int64) error { return writeZeros(file, size) }
