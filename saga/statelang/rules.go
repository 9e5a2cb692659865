package statelang

import (
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/expression"
)

// This file finds rules in a state machine that can never be reached, and decides
// the order of a task's Status rules.
//
// Status maps conditions on a call's result to a status: SU (succeeded), FA (failed
// without any effect, so it is not compensated) or UN (unknown, so it is
// compensated). The first rule that holds decides. A rule hides a later rule if it
// holds whenever the later rule does. For example, in
//
//	{"$Exception{java.lang.Throwable}": "FA", "$Exception{java.io.IOException}": "UN"}
//
// the first rule matches every error, and hides the second. StatusOrder then tries
// the second rule first.

// IsAnyError reports whether a Java class name matches every error. As in Java, that is true of java.lang.Throwable and
// java.lang.Exception.
func IsAnyError(class string) bool {
	class = strings.TrimSpace(class)
	return class == "java.lang.Throwable" || class == "java.lang.Exception"
}

// condition holds the properties of a rule's expression that can be determined without running the machine. They are
// used to find rules that an earlier rule hides.
type condition struct {
	// onError is true if the expression has the form $Exception{…}.
	onError bool
	// everyError is true if the expression holds after every error. This includes any expression that is true for null,
	// because the result of a failed call is null.
	everyError bool
	// always is true if the expression is a constant that is true.
	always bool
}

// constantExpression matches expressions that consist only of literals and operators, such as "1 == 1".
var constantExpression = regexp.MustCompile(`(?i)^(\$\.)?(\btrue\b|\bfalse\b|[\d\s()=!<>])+$`)

func conditionOf(text string) condition {
	e, err := expression.Parse(text)
	if err != nil {
		return condition{} // machine.Compile reports the error
	}
	if e.Kind == expression.Exception {
		return condition{onError: true, everyError: IsAnyError(e.Argument)}
	}
	holds, _ := e.True(nil)
	return condition{everyError: holds, always: holds && constantExpression.MatchString(text)}
}

// covers reports whether c holds whenever other does.
func (c condition) covers(other condition) bool { return c.always || (c.everyError && other.onError) }

func (t *Task) conditions() (all []condition) {
	for _, r := range t.Status {
		all = append(all, conditionOf(r.Expression))
	}
	return all
}

// StatusOrder returns the indexes of the Status rules in the order in which they are evaluated.
//
// Normally this is the order in the text. But a rule is moved ahead of a catch-all rule that would hide it, because
// Status is a JSON object, and tools may reorder its keys. A catch-all rule with the status UN normally keeps its
// place, since a rule that was moved ahead of it could prevent a compensation.
func (t *Task) StatusOrder() (order []int) {
	conditions := t.conditions()
	statusesDiffer := slices.ContainsFunc(t.Status, func(r StatusRule) bool { return r.Status != t.Status[0].Status })
	firstSuccess := slices.IndexFunc(t.Status, func(r StatusRule) bool { return r.Status == "SU" })
	// canMoveBack reports whether rule j moves behind the rules that it hides.
	canMoveBack := func(j int) bool {
		switch t.Status[j].Status {
		case "SU":
			return true
		case "UN":
			return conditions[j].always && j < firstSuccess // otherwise the state could never succeed
		}
		// The remaining statuses are FA and SK (skipped). Such a rule moves back if
		// it is constant or matches exceptions. Seata's machines use the rule "#root
		// == null": "FA" to treat errors as failures, so that rule keeps its place.
		return conditions[j].always || conditions[j].onError
	}
	for i := range conditions {
		// Insert rule i before the first rule that hides it and that can move back.
		at := slices.IndexFunc(order, func(j int) bool {
			hides := conditions[j].covers(conditions[i]) && !conditions[i].covers(conditions[j])
			return statusesDiffer && canMoveBack(j) && hides
		})
		if at < 0 {
			at = len(order)
		}
		order = slices.Insert(order, at, i)
	}
	return order
}

// checkStatus warns about each Status rule that an earlier rule in the text hides.
func (p *parser) checkStatus(m *Machine, s *State) {
	conditions := s.conditions()
	order := s.StatusOrder()
	for i, r := range s.Status {
		j := slices.IndexFunc(conditions[:i], func(c condition) bool { return c.covers(conditions[i]) })
		if j < 0 {
			continue
		}
		triedEarlier := order[:slices.Index(order, i)]
		stillHidden := slices.ContainsFunc(triedEarlier, func(k int) bool { return conditions[k].covers(conditions[i]) })
		effect := "Qiao tries this rule first, but Java's engine never reaches it"
		if stillHidden {
			effect = "this rule is never reached"
		} else if r.Status == "FA" && s.Status[j].Status != "FA" && s.CompensateState != "" {
			effect = "Qiao tries this rule first and takes its FA for UN, so that the step is compensated as in Java's engine, which never reaches it"
		}
		p.addProblem(m, &p.warnings, keyPath(s.Path+".Status", r.Expression),
			"the earlier rule %q holds whenever this one does: %s; move it up, or remove it", s.Status[j].Expression, effect)
	}
}

// checkLists warns about unreachable rules in Choices, Catch and Retry. Unlike Status, these are JSON arrays, so their
// order is the author's choice and is never changed.
func (p *parser) checkLists(m *Machine, s *State) {
	warn := func(key string) {
		p.addProblem(m, &p.warnings, s.Path+"."+key, "never reached, because earlier rules take all its cases; reorder the rules, or remove it")
	}
	earlierAlwaysHolds := false
	seen := map[string]bool{}
	for i, c := range s.Choices {
		if c.Expression != "" && (earlierAlwaysHolds || seen[c.Expression]) {
			warn(elementPath("Choices", i))
		}
		earlierAlwaysHolds = earlierAlwaysHolds || conditionOf(c.Expression).always
		seen[c.Expression] = true
	}
	if earlierAlwaysHolds && s.Default != "" {
		warn("Default")
	}

	var caught, retried matchedClasses
	for i, c := range s.Catch {
		if len(c.Exceptions) == 0 {
			p.addProblem(m, &p.warnings, elementPath(s.Path+".Catch", i), `it has no Exceptions, and catches nothing; ["java.lang.Throwable"] catches every error`)
		} else if !caught.add(c.Exceptions) {
			warn(elementPath("Catch", i))
		}
	}
	for i, r := range s.Retry {
		if len(r.Exceptions) == 0 {
			r.Exceptions = []string{""} // represents network errors
		}
		if !retried.add(r.Exceptions) {
			warn(elementPath("Retry", i))
		}
	}
}

// matchedClasses lists the exception classes that the preceding Catch or Retry rules match.
type matchedClasses []string

// add appends the classes of the next rule. It reports whether they match any error that the preceding rules do not.
func (c *matchedClasses) add(names []string) (matchesMore bool) {
	alreadyMatchesAll := slices.ContainsFunc(*c, IsAnyError)
	hasNewClass := slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(*c, name) })
	matchesMore = !alreadyMatchesAll && hasNewClass
	*c = append(*c, names...)
	return matchesMore
}
