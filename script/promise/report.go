//go:build unix

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// maxOutputLines is the number of output lines that the report shows for one failure.
const maxOutputLines = 30

// report prints the results of running earlier releases' tests against the current
// code. It prints them as they arrive, as text or as one JSON object per line. It
// ignores write errors, because the exit code still shows whether the check has
// passed.
type report struct {
	w    io.Writer
	json bool
}

// printSuite prints a suite's flaky and failed tests. As JSON, it prints all of the suite's results.
func (p report) printSuite(s *suite) {
	if p.json {
		_ = json.NewEncoder(p.w).Encode(s)
		return
	}
	for _, n := range s.Flaky {
		fmt.Fprintf(p.w, "FLAKY %s %s %s failed only the first time\n%s", s.Commit, s.Package, n.Test, excerpt(n.Text))
	}
	for _, n := range s.Problems {
		fmt.Fprintf(p.w, "FAIL %s %s %s\n%s", s.Commit, s.Package, n.Test, excerpt(n.Text))
	}
}

// printRelease prints a release's totals, and counts its expected differences and omitted tests by reason.
func (p report) printRelease(r *release) {
	counts := map[string]int{"left out: white-box": r.WhiteBox, "reworded messages": r.Reworded}
	for _, s := range r.Suites {
		for _, n := range s.Expected {
			counts[n.Text]++
		}
		for _, n := range s.LeftOut {
			counts["left out: "+n.Text]++
		}
	}
	if p.json {
		_ = json.NewEncoder(p.w).Encode(map[string]any{"release": r.Commit, "ok": !r.failed(), "counts": counts})
		return
	}
	fmt.Fprintf(p.w, "\n%s: %s\n", r.Commit, summary(r.Suites...))
	for _, reason := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(p.w, "%6d  %s\n", counts[reason], reason)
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

// excerpt indents a failure's output, and cuts out its middle if it is longer than maxOutputLines.
func excerpt(text string) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if len(lines) > maxOutputLines {
		lines = slices.Replace(lines, maxOutputLines/2, len(lines)-maxOutputLines/2, "... (--json has all of it)")
	}
	return "    " + strings.Join(lines, "\n    ") + "\n"
}
