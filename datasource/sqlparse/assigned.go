package sqlparse

import (
	"maps"
	"slices"
)

// AT evaluates the expression that an UPDATE assigns to a key column in a separate query, to learn the new keys beforehand.
// This file finds the SQL of such expressions.

// AssignedValues returns the right side of each assignment of an UPDATE. An element is empty if it names a column that an
// earlier assignment changes, because MySQL then uses the new value, which a query cannot.
func (s *Source) AssignedValues() (values []Expr) {
	src := s.src
	set := src.indexOfTopLevelWord(0, "SET")
	_, end := src.findClauses(set + 1)
	var assigned []string
	for _, assignment := range (&walker{source: src}).splitAt(span{set + 1, end}, ',') {
		equals := src.find(assignment.from, assignment.to, func(i int) bool { return src.punct(i, '=') })
		value := span{equals + 1, assignment.to}
		usesAssigned := false
		for i := value.from; i < value.to; i++ {
			usesAssigned = usesAssigned || slices.ContainsFunc(assigned, func(column string) bool { return src.isName(i, column) })
		}
		if usesAssigned {
			value = span{}
		}
		values = append(values, src.withLockingSubqueries(value))
		column, isName := src.name(equals - 1)
		if !isName { // The operator is :=.
			column, _ = src.name(equals - 2)
		}
		assigned = append(assigned, column)
	}
	return values
}

// fillAssignedExprs fills in the SQL of the values in Statement.SetTo, whose spans are in w.assignedValues. It leaves out
// those that may differ when they are evaluated again.
func (w *walker) fillAssignedExprs() {
	clauseNumbers := w.renumbered
	for i, value := range w.assignedValues {
		if repeatable, _ := w.repeatable(w, value); !repeatable {
			continue
		}
		w.renumbered = nil
		if w.st.Joined != nil { // The query for the value repeats the statement's clauses.
			w.renumbered = maps.Clone(clauseNumbers)
		}
		w.st.SetTo[i].Expr = w.expr(value)
	}
	w.renumbered = clauseNumbers
}
