package journal

import "io"

// Disk is a directory that holds only the files of one journal. [Directory] is the real implementation, and package
// simdisk has a simulated one.
//
// If any method except Remove fails, the state of the files is undefined, except that data which Sync has made durable
// is preserved.
type Disk interface {
	// Names lists the files in the order of their names.
	Names() ([]string, error)
	// Create creates a file of the given size, filled with zeros. It makes both the file and its name durable.
	Create(name string, size int64) (File, error)
	// Open opens a file for reading and writing.
	Open(name string) (File, error)
	// Remove deletes a file, possibly in the background. The file may reappear after a crash.
	Remove(name string) error
}

// File is a file of fixed size.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Size returns the size with which the file was created.
	Size() int64
	// Sync blocks until all earlier writes are durable.
	Sync() error
}
