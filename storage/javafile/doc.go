// Package javafile reads the file store of a Java coordinator (store.mode=file).
//
// It treats the bytes as untrusted, replays the records, and returns the live transactions in Qiao's form, for qiao
// store import.
//
// The form is that of Seata 1.5 to 2.x: FileTransactionStoreManager,
// TransactionWriteStore, GlobalSession.encode, BranchSession.encode; what is left
// after all records follows FileSessionManager.restore, and which row locks are held
// SessionHolder.reload. It differs where Java forgets at a restart what it has told
// an operator to look after: a transaction that failed for good stays.
package javafile
