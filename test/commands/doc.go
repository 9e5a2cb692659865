// Package commands checks that scripts which read qiao's output keep working.
// Its test plays one scenario against the program of a release and against the present one, and compares the exit code
// and the JSON values of each command. It is a part of make promise, whose list for the release has the corrections.
// Without a release it plays the present program twice, which checks that the scenario is complete and repeatable.
package commands
