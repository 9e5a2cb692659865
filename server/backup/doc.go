// Package backup writes the content of a store to a single file with a checksum, and restores a store from that file.
//
// [Write] and [Read] in file.go implement the file format. [Restore] creates a new embedded log from a backup.
// Transactions may have continued after the backup was taken, so a restored store takes two precautions: it never
// reuses an id, and its unfinished transactions wait for an operator instead of resuming automatically.
package backup
