// Package disk has the file operations of the embedded store that depend on the operating system: syncing data and
// directories, background I/O that does not delay the log, file locks, and free space.
package disk
