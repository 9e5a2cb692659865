// Package javafile reads the file store of a Java coordinator (store.mode=file), so that "qiao store import" can take
// over its unfinished transactions.
//
// The store is a log of records. [Read] decodes them as untrusted input (frames.go, record.go), replays them
// (replay.go), works out who holds the row locks (locks.go), and infers decisions that old versions did not record
// (indoubt.go).
//
// The format is that of Seata 1.5 to 2.x: see FileTransactionStoreManager, TransactionWriteStore, GlobalSession.encode
// and BranchSession.encode. The replay follows FileSessionManager.restore, and the row locks follow
// SessionHolder.reload. There is one deliberate difference. Java forgets a permanently failed transaction at a restart,
// although it has asked an operator to deal with it. This package keeps the transaction.
package javafile
