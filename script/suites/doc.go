//go:build unix

// Suites is the test runner behind make changed, test, ci, integration, race, lint and flaky. It starts the database
// servers that the tests share, runs the static checks and go test, and prints progress. It ends with a summary of the
// tests that did not run and of the failures, with a command that reproduces each failed test. gotestsum extracts the
// output of the failed tests (failures.go).
//
// Start reading at run in main.go, which maps each subcommand to a function. The type invocation (tests.go)
// describes one run of go test, and the type report (report.go) collects the results. make ci and make integration
// share their order of work (phases.go), and differ in the tests that they select (ci.go).
package main
