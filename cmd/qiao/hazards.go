package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/server/operator"
)

// printHazardSubject prints one line that identifies the subject of a hazard: its business key, service, call, table and
// branch. It prints nothing if all of these are unknown. A hazard is a reported sign that a transaction may not have
// been atomic.
func printHazardSubject(out io.Writer, indent string, s *operator.HazardSubject) {
	var branch string
	if s.Branch != 0 {
		branch = strconv.FormatInt(s.Branch, 10)
	}
	fields := []struct{ label, value string }{
		{"business key", s.Key},
		{"service", s.Service},
		{"call", s.Call},
		{"table", s.Table},
		{"branch", branch},
	}
	var known []string
	for _, field := range fields {
		if field.value != "" {
			known = append(known, field.label+": "+display.Escape(field.value))
		}
	}
	if len(known) > 0 {
		fmt.Fprintf(out, "%s%s\n", indent, strings.Join(known, "; "))
	}
}

// printWarnings prints the hazards of a transaction, and the XID of the transaction that retried it, if any.
func printWarnings(out io.Writer, t *operator.Timeline) {
	if t.RetriedBy != "" {
		fmt.Fprintf(out, "retried by\t%s\n", display.Escape(t.RetriedBy))
	}
	for i := range t.Hazards {
		h := &t.Hazards[i]
		fmt.Fprintf(out, "warning\t%s at %s: %s\n\t%s\n", display.Escape(h.Kind), localTime(h.At), display.Escape(h.Cause), display.Escape(h.Remedy))
		printHazardSubject(out, "\t", &h.HazardSubject)
	}
}

// offendingNote is printed after a branch or a revocation that caused a mismatch with the commit's receipt. The receipt
// lists the work that the transaction's initiator knows about. A revocation is a service's report that its handler
// failed after it had begun to send a successful reply.
const offendingNote = "OFFENDING: the commit's receipt does not account for it"

// printOpenTimeline prints the details of an open transaction that its branches do not show: warnings and revocations.
func printOpenTimeline(out io.Writer, t *operator.Timeline) {
	printWarnings(out, t)
	for _, e := range t.Events {
		if e.Kind == operator.EventHandlerFailed {
			fmt.Fprintf(out, "revoked\tin %s, %s\n", display.OrDash(e.Service), e.Kind)
		}
	}
}
