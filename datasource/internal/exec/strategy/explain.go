package strategy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// CascadeNotes returns notes for the explanation of a statement, as qiao explain
// prints it. Each note describes a refusal that occurs only if a foreign key
// actually cascades to rows of some table.
func (s *Step) CascadeNotes(ctx context.Context) (notes []string) {
	if !plan.Writes(s.Statement) {
		return nil
	}
	lookup := func(key schema.Reference) (*schema.Table, error) { return s.lookupChild(ctx, key) }
	for _, t := range s.Targets {
		for _, r := range plan.CascadeRefusals(t.Table, t.Updated(), lookup) {
			notes = append(notes, fmt.Sprintf("it is refused if it cascades to rows of %s: %v", r.Table, r.Err))
		}
	}
	return notes
}

// RoundTrips describes the database round trips that the statement takes in
// autocommit mode, with one string per round trip, such as "undo record + COMMIT".
// steps lists the queries of its plan.
func (s *Step) RoundTrips(steps []plan.Step) []string {
	trips := roundTrips(s, steps)
	// An upsert that allows a guard first looks for its conflicting rows without
	// locks; see guardUpsert.
	if len(s.Conflicts) > 0 && s.guardable() {
		return slices.Insert(trips, 0, "look for existing rows, on another connection")
	}
	return trips
}

// roundTrips adds BEGIN, the schema check, the undo record and COMMIT to the steps of a plan. It joins steps with " + "
// where the session would send them in one round trip.
func roundTrips(s *Step, steps []plan.Step) (trips []string) {
	for _, step := range steps {
		trips = append(trips, step.Name)
	}
	if !plan.Protected(s.Statement) {
		return trips
	}

	head := []string{"BEGIN"}
	tail := []string{"COMMIT"}
	if plan.Writes(s.Statement) {
		head = append(head, "schema check")
		tail = []string{"undo record", "COMMIT"}
	}
	if s.Session.Pipeline() == nil {
		return slices.Concat(head, trips, tail)
	}
	// On MySQL, a simple statement shares one round trip with all queries for its rows.
	if _, ok := newOneTrip(s); ok {
		return []string{strings.Join(append(head, trips...), " + "), strings.Join(tail, " + ")}
	}

	// The leading pipelined steps share the first round trip. The exception is a
	// debit of a counter (SET n = n - 1), which sends them separately so that its
	// row stays locked for less time.
	pipelined := 0
	for pipelined < len(steps) && steps[pipelined].Pipelined {
		pipelined++
	}
	firstTrips := []string{strings.Join(append(head, trips[:pipelined]...), " + ")}
	if debit, _ := s.Debit(); debit && pipelined > 0 {
		firstTrips = []string{strings.Join(head, " + "), strings.Join(trips[:pipelined], " + ")}
	}
	return slices.Concat(firstTrips, trips[pipelined:], []string{strings.Join(tail, " + ")})
}
