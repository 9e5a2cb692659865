package statelang

import (
	"fmt"
	"slices"
	"strings"
)

// check validates the relations between a machine's states. For example, every referenced state must exist, and an end
// must be reachable.
func (p *parser) check(m *Machine) {
	if m.States[m.StartState] == nil {
		p.addProblem(m, &p.problems, "$.StartState", "there is no state %q%s", m.StartState, didYouMean(m, m.StartState))
	}
	for _, name := range m.Order {
		s := m.States[name]
		p.checkStatus(m, s)
		p.checkLists(m, s)
		for _, r := range s.Successors() {
			if m.States[r.State] == nil {
				p.addProblem(m, &p.problems, r.Path, "there is no state %q%s", r.State, didYouMean(m, r.State))
			}
		}
		if s.CompensateState != "" {
			undo := m.States[s.CompensateState]
			switch {
			case undo == nil:
				// This is only a warning, because Seata accepts the machine, and one of Seata's own tests contains this
				// mistake.
				p.addProblem(m, &p.warnings, s.Path+".CompensateState",
					"there is no state %q%s: a compensation will stop at this state and not succeed",
					s.CompensateState, didYouMean(m, s.CompensateState))
			case !undo.IsTask():
				p.addProblem(m, &p.problems, s.Path+".CompensateState", "%q is a %s; a compensation is a task", s.CompensateState, undo.Type)
			}
		}
		if s.Type == SubStateMachine && s.StateMachineName == m.Name {
			p.addProblem(m, &p.problems, s.Path+".StateMachineName", "the machine would run itself without end")
		}
	}
	if len(p.problems) == 0 {
		p.checkEnd(m)
	}
}

// addProblem appends a problem at the given JSON path to list, which is p.problems or p.warnings.
func (p *parser) addProblem(m *Machine, list *[]Problem, path, format string, args ...any) {
	*list = append(*list, m.Problem(path, fmt.Sprintf(format, args...)))
}

// didYouMean returns a "did you mean" hint if a state's name differs from name only in letter case, and "" otherwise.
func didYouMean(m *Machine, name string) string {
	for _, other := range m.Order {
		if strings.EqualFold(other, name) {
			return "; did you mean \"" + other + "\"?"
		}
	}
	return ""
}

// checkEnd reports the states that are reachable from the start, but from which no final state is reachable. An
// instance that entered one of them would run forever.
func (p *parser) checkEnd(m *Machine) {
	reached := reachable(m, []string{m.StartState}, func(s *State) []Reference { return s.Successors() })
	predecessors := map[string][]Reference{}
	var ends []string
	for name := range reached {
		state := m.States[name]
		next := state.Successors()
		// A task without a Next is final, even if a Catch gives it a successor.
		if len(next) == 0 || (state.Type != Choice && state.Next == "") {
			ends = append(ends, name)
		}
		for _, r := range next {
			predecessors[r.State] = append(predecessors[r.State], Reference{State: name})
		}
	}

	// Search backwards from the final states.
	canReachEnd := reachable(m, ends, func(s *State) []Reference { return predecessors[s.Name] })
	var endless []string
	for name := range reached {
		if !canReachEnd[name] {
			endless = append(endless, name)
		}
	}
	if len(endless) > 0 {
		slices.Sort(endless)
		p.addProblem(m, &p.problems, m.States[endless[0]].Path, "no end can be reached from %s: an instance would run for ever; lead one of them to a Succeed or Fail state",
			strings.Join(endless, ", "))
	}
}

// reachable returns the names of all states that are reachable from the given states by following next.
func reachable(m *Machine, from []string, next func(*State) []Reference) map[string]bool {
	seen := map[string]bool{}
	for len(from) > 0 {
		name := from[len(from)-1]
		from = from[:len(from)-1]
		if seen[name] {
			continue
		}
		seen[name] = true
		for _, r := range next(m.States[name]) {
			from = append(from, r.State)
		}
	}
	return seen
}
