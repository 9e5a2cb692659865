//go:build unix

// Suites runs the checks and tests of make changed, test, integration, lint and flaky. It starts the servers that
// tests share, shows progress, and ends with what failed and the command that repeats it.
package main
