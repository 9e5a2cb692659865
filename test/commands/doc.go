// Package commands checks that scripts which read qiao's output keep working.
//
// Its test runs one scenario against a released qiao binary and against the current one, and compares the exit code and
// the JSON values of each command. It is part of "make promise", which has a list of intended corrections for each
// release. If no release is given, the test runs the current binary twice, to check that the scenario is complete and
// repeatable.
package commands
