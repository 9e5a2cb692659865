// Package calltrees tests the preset on generated trees of calls, through real routers, RPC frameworks, clients and nginx.
//
// Each run of a function or handler may insert one row, and notes which replies it has taken for a success. Starting
// from the function of the transaction that commits, these notes give the work whose success the application saw. Exactly
// that work must be in the database, and none of it may belong to a handler that has failed. A tree without faults must
// commit at its first attempt, and cause no report.
//
// Further trees have nodes in a Spring Boot service with Seata's client and Qiao's starter, as the initiator, in the middle
// and at the end. Go dictates their steps and keeps their notes, so the oracle is the same. Without the starter it must find
// that Dubbo's retry commits a write twice.
//
// The trees leave out what docs/limits.md and docs/java.md list as unnoticed.
// A failure prints its tree, and the seed that generates it.
// The package is a module of its own, because of the frameworks.
package calltrees
