// Package move copies the content of one store to another, and verifies the copy.
//
// It copies transactions with their branches, locks, revisions and times, the outcomes of finished ones, the mapping of
// groups and the latest id. An interrupted copy is marked as unfinished, and can be resumed.
package move
