// Package sqldb keeps transactions in MySQL, MariaDB or PostgreSQL, on Seata's
// own tables.
//
// Several coordinators can share the store, and a Java coordinator can read it. Each Batch is part of exactly one SQL
// transaction, which all waiting Batches share (group commit).
//
// A Batch is decided here against what the database says under the lock of the
// transaction's row in global_table: group.go is the decision, without I/O;
// read.go and write.go are the statements before and after it. What Seata's tables
// have no place for is in tables of our own, qiao_*.
package sqldb
