//go:build unix

package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
)

// comparisonSuites returns the comparison suites for a release. The command promise
// normally runs an earlier release's own tests against the current code. The
// comparison suites instead come from the working tree. They give the same input to
// the release and to the current code, and compare the results.
func comparisonSuites(commit string) []*suite {
	args := []string{"-release", commit}
	return []*suite{
		{Package: "test/commands", Commit: commit, tree: workingTree, tests: []string{"TestCommands"}, args: args},
		// This suite runs alone, because it counts a slow case as a failure.
		{Package: "test/differential", Commit: commit, tree: workingTree, tests: []string{"TestNoRegressions"}, args: args, runsAlone: true},
	}
}

// workingTree is the value of suite.tree for a suite that runs in the working tree itself.
const workingTree = "."

func (s *suite) isComparison() bool { return s.tree == workingTree }

// sortReleases sorts commits by their position in the Git history, newest first.
func sortReleases(ctx context.Context, commits []string) error {
	ancestors := map[string]int{}
	for _, commit := range commits {
		out, err := output(command(ctx, ".", "git", "rev-list", "--count", commit))
		if err != nil {
			return err
		}
		ancestors[commit], err = strconv.Atoi(strings.TrimSpace(string(out)))
		if err != nil {
			return err
		}
	}
	slices.SortFunc(commits, func(a, b string) int { return ancestors[b] - ancestors[a] })
	return nil
}
