// Package commands checks that scripts which read qiao's output keep working.
//
// In "make promise", its test runs one scenario against the release's qiao binary and against the current one. It
// compares the exit code and the JSON values of each command, and the differences must be those of
// test/upgrade/breaks.txt. Otherwise the test runs the current binary twice, to check that the scenario is complete and
// repeatable.
package commands
