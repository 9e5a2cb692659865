// Package sagalog stores the log of a saga engine in MySQL, MariaDB, PostgreSQL or SQLite. The log records each saga's
// progress, so that an engine can continue the saga after a crash.
//
// Create the tables with [CreateTables], and pass the store from [OpenSQL] to saga.Open:
//
//	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: "orders-1"})
//	…
//	engine, err := saga.Open(ctx, saga.Config{Store: store})
//
// Each process needs its own Config.Node, which must stay the same after a restart. To shut down, close the engine
// first, then the store, and then the database. [SQL.Purge] deletes old sagas. [NewMemory] and [Snapshot] are for
// tests.
//
// # Tables
//
// Three tables are Seata's, and hold the same values that its DbAndReportTcStateLogStore writes. So Java and Go engines
// can continue each other's state machines. Qiao adds the tables qiao_saga_node and qiao_saga_owner. They hold the
// lease of each process, the process that runs each saga, and the notices that processes leave for each other.
//
// The package registers the database/sql driver "mysql", unless the program is built with the tag qiao_no_mysql_driver.
package sagalog

// The source uses these terms:
//   - An instance is one saga. It has a row for each run of a step and for each signal, and runs a definition.
//   - A node is a process that runs sagas. It has a lease and an epoch (epoch.go).
//   - An owner row names the node of a running top-level saga, or a placeholder if the saga was released (release.go).
//   - A notice asks any node to work on a saga (notices.go).
//   - A request is one caller's changes, with their conditions. A group of requests is written atomically.
//
// In queries, {p} stands for the table prefix.
