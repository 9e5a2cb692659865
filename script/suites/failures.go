//go:build unix

package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// gotestsum is run as a tool, so that it stays out of go.mod. It is downloaded and compiled only when a test has
// failed.
const gotestsum = "gotest.tools/gotestsum@v1.13.0"

// explainFailures adds the output of failed tests to the summary. eventsFile holds the output of go test -json.
// gotestsum finds the failures in it, including build errors, panics and tests that never finished.
func (r *report) explainFailures(ctx context.Context, eventsFile string) {
	// An interrupted run still shows the failures that it has found.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Minute)
	defer cancel()
	text, err := combinedOutput(ctx, "go", "run", gotestsum, "--format=none", "--no-color", "--hide-summary=skipped", "--raw-command", "--", "cat", eventsFile)
	if err != nil {
		text += fmt.Sprintf("gotestsum could not show the failed tests' output: %v", err)
	} else {
		text = shortenSections(text)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failureOutput = append(r.failureOutput, fmt.Sprintf("%s\n(the complete output: %s)", text, eventsFile))
}

// sectionStart matches the lines that start a section of gotestsum's summary. The last section holds its totals.
var sectionStart = regexp.MustCompile(`(?m)^(=== FAIL: |=== Errors$|DONE \d+ tests)`)

// shortenSections returns an excerpt of each failure in gotestsum's summary. Many tests print whole server logs when
// they fail, which would otherwise bury the assertions.
func shortenSections(summary string) string {
	starts := sectionStart.FindAllStringIndex(summary, -1)
	var sections []string
	for i := 1; i < len(starts); i++ {
		sections = append(sections, excerpt(summary[starts[i-1][0]:starts[i][0]]))
	}
	return strings.Join(sections, "\n\n")
}

// excerpt returns the first and the last lines of text.
func excerpt(text string) string {
	const head, tail = 16, 20
	lines := strings.Split(strings.TrimSpace(text), "\n")
	if omitted := len(lines) - head - tail; omitted > 0 {
		lines = slices.Replace(lines, head, head+omitted, fmt.Sprintf("    ... %d more lines ...", omitted))
	}
	return strings.Join(lines, "\n")
}
