// Package calltrees tests the preset on generated trees of calls, through real routers, RPC frameworks, clients and nginx.
//
// Each run of a function or handler may insert one row, and notes which replies it has taken for a success. Starting
// from the function of the transaction that commits, these notes give the work whose success the application saw. Exactly
// that work must be in the database, and none of it may belong to a handler that has failed. A tree without faults must
// commit at its first attempt, and cause no report.
//
// The trees leave out what docs/guarantees.md lists as unnoticed. A failure prints its tree, and the seed that generates it.
// The package is a module of its own, because of the frameworks.
package calltrees
