//go:build unix

package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// maxOutputLines bounds what the report shows of one failure.
const maxOutputLines = 30

func printReport(w io.Writer, releases []*release) {
	for _, r := range releases {
		for _, s := range r.Suites {
			for _, n := range s.Flaky {
				fmt.Fprintf(w, "\nFLAKY %s %s %s failed only the first time\n%s", r.Commit, s.Package, n.Test, excerpt(n.Text))
			}
			for _, n := range s.Problems {
				fmt.Fprintf(w, "\nFAIL %s %s %s\n%s", r.Commit, s.Package, n.Test, excerpt(n.Text))
			}
		}
	}
	for _, r := range releases {
		counts := map[string]int{"left out: white-box": r.WhiteBox, "reworded messages": r.Reworded}
		for _, s := range r.Suites {
			for _, n := range s.Expected {
				counts[n.Text]++
			}
			for _, n := range s.LeftOut {
				counts["left out: "+n.Text]++
			}
		}
		fmt.Fprintf(w, "\n%s: %s\n", r.Commit, summary(r.Suites...))
		for _, reason := range slices.Sorted(maps.Keys(counts)) {
			fmt.Fprintf(w, "%6d  %s\n", counts[reason], reason)
		}
	}
}

func summary(suites ...*suite) string {
	var passed, expected, flaky, problems int
	for _, s := range suites {
		passed += s.Passed
		expected += len(s.Expected)
		flaky += len(s.Flaky)
		problems += len(s.Problems)
	}
	if passed+expected+problems == 0 {
		return "no compile errors, no tests run"
	}
	return fmt.Sprintf("%d passed, %d differed as expected, %d flaky, %d failed", passed, expected, flaky, problems)
}

func excerpt(text string) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if len(lines) > maxOutputLines {
		lines = append(lines[:maxOutputLines], "... (--json has all of it)")
	}
	return "    " + strings.Join(lines, "\n    ") + "\n"
}
