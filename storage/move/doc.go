// Package move copies the content of one store to another, and verifies the copy. The "qiao store" command uses it to
// migrate between stores, for example from Redis to the embedded log.
//
// It copies the open transactions with their branches, locks, revisions and times, the outcomes of finished
// transactions, and the latest id. It also copies the mapping of transaction groups, audit records, accounts and access
// tokens. An interrupted copy is marked as unfinished, and can be resumed.
//
// Start reading at [Copy]. [Look] summarizes a store's content without copying it.
package move
