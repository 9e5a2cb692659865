//go:build unix

package main

import (
	"context"
	"slices"
	"strings"
)

// comparison is the package of the working tree that runs generated cases on a release and on the present code.
const comparison = "test/differential"

// comparisonWith returns the suite that does so.
func comparisonWith(commit string) *suite {
	return &suite{Package: comparison, Commit: commit, tree: ".", tests: []string{"TestNoRegressions"}, args: []string{"-release", commit}}
}

// lastRelease returns the release that descends from all others.
func lastRelease(ctx context.Context, commits []string) (string, error) {
	out, err := output(command(ctx, ".", "git", append([]string{"merge-base", "--independent"}, commits...)...))
	if i := slices.IndexFunc(commits, func(commit string) bool { return strings.HasPrefix(string(out), commit) }); i >= 0 {
		return commits[i], err
	}
	return "", err
}
