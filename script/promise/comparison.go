//go:build unix

package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
)

// comparisons returns the suites of the working tree that give the same input to a release and to the present code.
func comparisons(commit string) []*suite {
	args := []string{"-release", commit}
	return []*suite{
		{Package: "test/commands", Commit: commit, tree: workingTree, tests: []string{"TestCommands"}, args: args},
		// A case that is slow counts as wrong.
		{Package: "test/differential", Commit: commit, tree: workingTree, tests: []string{"TestNoRegressions"}, args: args, alone: true},
	}
}

const workingTree = "."

func (s *suite) isComparison() bool { return s.tree == workingTree }

// sortReleases sorts commits by their place in the history, the last one first.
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
