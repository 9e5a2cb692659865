// Package redis keeps transactions in Redis 7, under Seata's own keys.
//
// Several coordinators can share the store, and a Java coordinator can take over its keys. A Lua script writes each
// Batch atomically; waiting Batches share a pipeline and runs of the script.
//
// A Batch becomes a plan (plan.go, without I/O): what must still be so, the rows that
// must be free, and the commands that write. apply.lua checks the first two and runs
// the third. What Seata's keys have no place for is in fields qiao_*, which a Java
// coordinator ignores, and under keys of our own, QIAO_*.
package redis
