package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/server/operator"
)

// printSubject writes a line with what a hazard concerns, unless nothing is known.
func printSubject(out io.Writer, indent string, s *operator.HazardSubject) {
	var branch string
	if s.Branch != 0 {
		branch = strconv.FormatInt(s.Branch, 10)
	}
	var known []string
	for _, fact := range [][2]string{{"business key", s.Key}, {"service", s.Service}, {"call", s.Call}, {"table", s.Table}, {"branch", branch}} {
		if fact[1] != "" {
			known = append(known, fact[0]+": "+display.Escape(fact[1]))
		}
	}
	if len(known) > 0 {
		fmt.Fprintf(out, "%s%s\n", indent, strings.Join(known, "; "))
	}
}

// printWarnings writes the hazards of one transaction, and its retry.
func printWarnings(out io.Writer, t *operator.Timeline) {
	if t.RetriedBy != "" {
		fmt.Fprintf(out, "retried by\t%s\n", display.Escape(t.RetriedBy))
	}
	for i := range t.Hazards {
		h := &t.Hazards[i]
		fmt.Fprintf(out, "warning\t%s at %s: %s\n\t%s\n", display.Escape(h.Kind), localTime(h.At), display.Escape(h.Cause), display.Escape(h.Remedy))
		printSubject(out, "\t", &h.HazardSubject)
	}
}

// offendingNote follows a branch or a revocation that has caused a mismatch.
const offendingNote = "OFFENDING: the commit's receipt does not account for it"

// printProgress writes what the timeline of an open transaction adds to its branches.
func printProgress(out io.Writer, t *operator.Timeline) {
	printWarnings(out, t)
	for _, e := range t.Events {
		if e.Kind == operator.EventHandlerFailed {
			fmt.Fprintf(out, "revoked\tin %s, %s\n", display.OrDash(e.Service), e.Kind)
		}
	}
}
