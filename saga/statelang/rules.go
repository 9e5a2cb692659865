package statelang

import (
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/expression"
)

// IsAnyError reports whether the name of a class stands for every error, as in Java.
func IsAnyError(class string) bool {
	class = strings.TrimSpace(class)
	return class == "java.lang.Throwable" || class == "java.lang.Exception"
}

// condition is what is known of a rule's expression without a run.
type condition struct {
	// onError: it is an $Exception{…}.
	onError bool
	// everyError: it holds after every error. That includes what is true of null, the result of a call that failed.
	everyError bool
	always     bool
}

// constant matches expressions that read no value.
var constant = regexp.MustCompile(`(?i)^(\$\.)?(\btrue\b|\bfalse\b|[\d\s()=!<>])+$`)

func conditionOf(text string) condition {
	e, err := expression.Parse(text)
	if err != nil {
		return condition{} // the compiler reports it
	}
	if e.Kind == expression.Exception {
		return condition{onError: true, everyError: IsAnyError(e.Argument)}
	}
	holds, _ := e.True(nil)
	return condition{everyError: holds, always: holds && constant.MatchString(text)}
}

// covers reports whether c holds whenever other does.
func (c condition) covers(other condition) bool { return c.always || c.everyError && other.onError }

func (t *Task) conditions() (all []condition) {
	for _, r := range t.Status {
		all = append(all, conditionOf(r.Expression))
	}
	return all
}

// StatusOrder returns the indexes of Status in the order in which its rules are tried. That is the written order,
// except that a rule goes before a catch-all that would hide it: Status is a JSON object, whose keys tools reorder.
// A catch-all that says UN keeps its place, since a rule that went before it could cancel a compensation.
func (t *Task) StatusOrder() (order []int) {
	when := t.conditions()
	matters := slices.ContainsFunc(t.Status, func(r StatusRule) bool { return r.Status != t.Status[0].Status })
	firstSuccess := slices.IndexFunc(t.Status, func(r StatusRule) bool { return r.Status == "SU" })
	// yields reports whether rule j goes behind the rules that it covers.
	yields := func(j int) bool {
		switch t.Status[j].Status {
		case "SU":
			return true
		case "UN":
			return when[j].always && j < firstSuccess // in its written place, the state could never succeed
		}
		// Seata's machines count errors as failures by "#root == null": "FA", so that keeps its place.
		return when[j].always || when[j].onError
	}
	for i := range when {
		at := slices.IndexFunc(order, func(j int) bool {
			return matters && yields(j) && when[j].covers(when[i]) && !when[i].covers(when[j])
		})
		if at < 0 {
			at = len(order)
		}
		order = slices.Insert(order, at, i)
	}
	return order
}

// checkStatus warns of rules that the written order never reaches.
func (p *parser) checkStatus(m *Machine, s *State) {
	when, order := s.conditions(), s.StatusOrder()
	for i, r := range s.Status {
		j := slices.IndexFunc(when[:i], func(c condition) bool { return c.covers(when[i]) })
		if j < 0 {
			continue
		}
		effect := "Qiao tries this rule first, but Java's engine never reaches it"
		if slices.ContainsFunc(order[:slices.Index(order, i)], func(k int) bool { return when[k].covers(when[i]) }) {
			effect = "this rule is never reached"
		} else if r.Status == "FA" && s.Status[j].Status != "FA" && s.CompensateState != "" {
			effect = "Qiao tries this rule first and takes its FA for UN, so that the step is compensated as in Java's engine, which never reaches it"
		}
		p.add(m, &p.warnings, child(s.Path+".Status", r.Expression),
			"the earlier rule %q holds whenever this one does: %s; move it up, or remove it", s.Status[j].Expression, effect)
	}
}

// checkLists warns of unreachable rules in Choices, Catch and Retry. These are JSON arrays, whose order is the author's.
func (p *parser) checkLists(m *Machine, s *State) {
	warn := func(key string) {
		p.add(m, &p.warnings, s.Path+"."+key, "never reached, because earlier rules take all its cases; reorder the rules, or remove it")
	}
	always, seen := false, map[string]bool{}
	for i, c := range s.Choices {
		if c.Expression != "" && (always || seen[c.Expression]) {
			warn(index("Choices", i))
		}
		always, seen[c.Expression] = always || conditionOf(c.Expression).always, true
	}
	if always && s.Default != "" {
		warn("Default")
	}
	var caught, retried classes
	for i, c := range s.Catch {
		if len(c.Exceptions) == 0 {
			p.add(m, &p.warnings, index(s.Path+".Catch", i), `it has no Exceptions, and catches nothing; ["java.lang.Throwable"] catches every error`)
		} else if !caught.add(c.Exceptions) {
			warn(index("Catch", i))
		}
	}
	for i, r := range s.Retry {
		if len(r.Exceptions) == 0 {
			r.Exceptions = []string{""} // stands for the errors of the network
		}
		if !retried.add(r.Exceptions) {
			warn(index("Retry", i))
		}
	}
}

// classes are the errors that earlier rules take.
type classes []string

// add reports whether names take any further error.
func (c *classes) add(names []string) (further bool) {
	further = !slices.ContainsFunc(*c, IsAnyError) && slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(*c, name) })
	*c = append(*c, names...)
	return further
}
