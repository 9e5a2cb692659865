// Package contract tests the statements of docs/guarantees.md and docs/reads.md in combinations of coordinator,
// transport, language, database, programming style and event. DESIGN.md explains how to run and extend it.
package contract
