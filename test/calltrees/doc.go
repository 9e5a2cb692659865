// Package calltrees tests the SDK's safeguards on generated trees of service calls. The calls go through real
// routers, RPC frameworks, clients and nginx.
//
// Each run of a transaction's function or of a handler may insert one row, and records which replies it treated as
// successful. The test follows these records, starting from the function of the committed transaction, to find the work
// that the application saw succeed. Exactly that work must be in the database, and none of it may belong to a handler
// that failed. A tree without injected faults must commit at its first attempt, and report no hazard.
//
// In other trees, some nodes run in a Spring Boot service with Seata's client and Qiao's starter: as the initiator, in
// the middle, or as a leaf. The Go test dictates their steps and keeps their records, so the same check applies.
// Without the starter, the check must detect that a retry by Dubbo commits a write twice.
//
// The generator leaves out the cases that docs/limits.md and docs/java.md list as undetected. A failing test prints its
// tree and the seed that generates it. The package is a separate Go module because it depends on the frameworks.
package calltrees
