// Package tidy checks the source tree against the project's conventions. Its tests run as part of make lint and make
// changed.
//
// layers.go has a table of all packages, which says what each package may import and whether it is pure. A pure package
// uses no goroutines, clock, random source, I/O or logging. The tests check every package against this table, and every
// file against the style rules that can be checked automatically. Start reading at tree.go, which parses the tree and
// runs the checks.
package tidy
