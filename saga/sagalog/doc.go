// Package sagalog stores the log of sagas in MySQL, MariaDB, PostgreSQL or SQLite.
//
// Call [CreateTables], and give the store from [OpenSQL] to saga.Open. Each process needs its own Config.Node, which
// stays the same after a restart. Close the engine first, then the store, then the database. [SQL.Purge] deletes old
// sagas. [NewMemory] and [Snapshot] are for tests.
//
// Three tables are Seata's, with the values that its DbAndReportTcStateLogStore writes, so Java and Go engines can
// continue each other's state machines. Two more, qiao_saga_node and qiao_saga_owner, hold the leases of the processes,
// which of them runs each saga, and the notices that they leave for each other.
//
// The package registers the database/sql driver "mysql", unless the program is built with the tag qiao_no_mysql_driver.
package sagalog
