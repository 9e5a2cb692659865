// Package disk provides the embedded store's low-level file operations, many of which depend on the operating system.
// It syncs files and directories, locks files, replaces small files atomically, and checks the free space.
//
// Every transaction waits for syncs of the store's log, and other I/O on the same disk can delay those syncs. [Paced]
// and [Remover] therefore write and delete large files in small steps.
package disk
