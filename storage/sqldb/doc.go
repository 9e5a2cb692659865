// Package sqldb is the coordinator's store for MySQL, MariaDB and PostgreSQL. It keeps transactions in Seata's own
// tables, and data for which these have no place in additional tables named qiao_*.
//
// Several coordinators can share the store, and a Java coordinator can read it. All waiting Batches (atomic changes of
// one global transaction) are written in one SQL transaction, as a group commit. Each Batch is part of exactly one SQL
// transaction.
//
// The writer locks the rows of the affected global transactions, reads their current state, and then accepts or refuses
// each Batch against that state. Start reading at store.go and writer.go. groupread.go has the statements that lock and
// read, group.go makes the decisions without I/O, and write.go has the statements that store the result. DESIGN.md
// explains the mechanisms and their reasons.
package sqldb
