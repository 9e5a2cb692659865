package txn

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Document returns the contents of STATES.md: the transition table as Markdown, with a state diagram.
func Document() string {
	var b strings.Builder
	b.WriteString(documentHead)
	writeDiagram(&b)
	for _, p := range []phase{absent, undecided, committing, rollingBack, parked, finished} {
		writePhase(&b, p)
	}
	b.WriteString("\n## Operators, in all phases after the decision except finished\n\n")
	writeRows(&b, operations)
	b.WriteString("\n## Reports in all phases except absent and finished\n\n")
	writeRows(&b, concat(reports, sagaReports))
	return b.String()
}

const documentHead = `# The states of a global transaction

Printed from the table in ` + "`server/txn/table.go`" + ` by ` + "`make docs`" + `; a test keeps the two equal.

A transaction is in one of six phases. On an event, the coordinator carries out the first row of the
phase whose event and condition match. It stores all *changes* together, before any of the *effects*
leaves. To *finish* means to delete the transaction and keep only its outcome for a while. The events are
*begin*, *commit*, *rollback* and *saga report* from a transaction manager,
*register* and *report* from a resource manager, *answers* to the phase-two requests of one
round of phase two, *tick*, which checks the time, and *operator*: what a person asks for.

While an operator has stopped the retries, a transaction is stored with a status …Failed and shown as
StopCommitOrCommitRetry or StopRollbackOrRollbackRetry.

`

// edge is one arrow of the state diagram.
type edge struct {
	from, to string
	label    string
}

// writeDiagram writes the state diagram in Mermaid syntax. Edges between the same two statuses share one arrow.
func writeDiagram(b *strings.Builder) {
	b.WriteString("```mermaid\nstateDiagram-v2\n")
	var arrows []edge
	labels := make(map[edge][]string)
	for _, e := range edges() {
		arrow := edge{from: e.from, to: e.to}
		if labels[arrow] == nil {
			arrows = append(arrows, arrow)
		}
		if !slices.Contains(labels[arrow], e.label) {
			labels[arrow] = append(labels[arrow], e.label)
		}
	}
	for _, arrow := range arrows {
		fmt.Fprintf(b, "    %s --> %s: %s\n", arrow.from, arrow.to, strings.Join(labels[arrow], ", "))
	}
	for _, s := range []protocol.GlobalStatus{protocol.StatusCommitted, protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked} {
		fmt.Fprintf(b, "    %s --> [*]\n", s)
	}
	b.WriteString("```\n\nThe picture omits a saga's reports, which move it from any state to the reported one.\n")
}

// edges returns the status changes of all rows, except the rows that apply only to sagas.
func edges() []edge {
	var all []edge
	for _, p := range []phase{absent, undecided, committing, rollingBack, parked} {
		from := statusesByPhase[p]
		if p == absent {
			from = []protocol.GlobalStatus{protocol.StatusNone}
		}
		for _, row := range table[p] {
			sagaOnly := row.on == onSagaReport || (row.when != nil && strings.HasPrefix(row.when.name, "the saga"))
			stopsParked := row.when == stopAsked && p == parked // This row never matches: a parked transaction has no retries to stop.
			if sagaOnly || stopsParked {
				continue
			}
			for _, s := range from {
				if to, moves := row.target(s); moves && to != s {
					all = append(all, edge{stateName(s), stateName(to), row.on.String()})
				}
			}
		}
	}
	return all
}

func stateName(s protocol.GlobalStatus) string {
	if s == protocol.StatusNone {
		return "[*]"
	}
	return s.String()
}

// target returns the status that the row gives a transaction whose status is from. moves is false if no action of the
// row sets a status.
func (t transition) target(from protocol.GlobalStatus) (to protocol.GlobalStatus, moves bool) {
	for _, a := range t.do {
		if a.targetStatus != nil {
			to = a.targetStatus(from)
			moves = true
		}
	}
	return to, moves
}

func writePhase(b *strings.Builder, p phase) {
	fmt.Fprintf(b, "\n## %s\n\n", p)
	var names []string
	for _, s := range statusesByPhase[p] {
		names = append(names, s.String())
	}
	if len(names) > 0 {
		fmt.Fprintf(b, "Statuses: %s.\n\n", strings.Join(names, ", "))
	}
	rows := table[p]
	if len(names) > 0 { // Every phase with statuses ends in the same rows for reports, which Document prints only once.
		rows = rows[:len(rows)-len(reports)-len(sagaReports)]
	}
	if len(names) > 0 && p != undecided { // After the decision, the shared rows for operators come just before those.
		rows = rows[:len(rows)-len(operations)]
	}
	writeRows(b, rows)
}

func writeRows(b *strings.Builder, rows []transition) {
	b.WriteString("| event | condition | changes | effects |\n|---|---|---|---|\n")
	seen := make(map[kind]bool)
	for _, row := range rows {
		when := "always"
		switch {
		case row.when != nil:
			when = row.when.name
		case seen[row.on]:
			when = "otherwise"
		}
		seen[row.on] = true
		fmt.Fprintf(b, "| %s | %s | %s | %s |\n", row.on, when, row.actionNames(false /* effects */), row.actionNames(true /* effects */))
	}
}

// actionNames lists the row's actions for a table cell: the effects if effects is true, and otherwise the changes.
func (t transition) actionNames(effects bool) string {
	var names []string
	for _, a := range t.do {
		if a.isEffect == effects {
			names = append(names, a.name)
		}
	}
	if len(names) == 0 {
		return "–"
	}
	return strings.Join(names, "; ")
}
