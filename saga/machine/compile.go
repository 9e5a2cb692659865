package machine

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file compiles a saga's state machine, which is defined in Seata's JSON state
// language. A task state computes the arguments of its call from the saga's
// variables (Input), assigns parts of the result to variables (Output), and has
// rules that say whether the result means success (Status). All of these contain
// expressions, such as "$.[orderId]". A $Sequence expression generates a new id. A
// "run" is one execution of one state.

// Program is a state machine's definition with all its expressions parsed. It is immutable after Compile, so many
// executions can share it.
type Program struct {
	Machine *statelang.Machine
	states  map[string]*state
}

// state is the definition of a state together with its parsed expressions.
type state struct {
	*statelang.State
	input                []value
	output               []namedValue
	statusRules          []statusRule // the Status rules, in the order in which they are tried
	statusRulesAsWritten []statusRule // the same rules, in the order of the definition
	// choices are the alternatives of a Choice.
	choices []choiceBranch
	// items and condition are the Collection and the CompletionCondition of a Loop.
	items     value
	condition *expression.Expression
}

// namedValue is a named value: an entry of a state's Output, or a field of an object.
type namedValue struct {
	name  string
	value value
}

// statusRule is an entry of a state's Status. A run for which the condition holds gets the status.
type statusRule struct {
	when   *expression.Expression
	status Status
}

// choiceBranch is one alternative of a Choice state. If the condition holds, the machine continues with the state next.
type choiceBranch struct {
	when *expression.Expression
	next string
}

// Compile parses every expression of a definition. If any cannot be parsed, it returns a *statelang.Error that lists
// all of them.
func Compile(m *statelang.Machine) (*Program, error) {
	c := &compiler{machine: m}
	p := &Program{Machine: m, states: make(map[string]*state, len(m.States))}
	for name, s := range m.States {
		p.states[name] = c.state(s)
	}
	if len(c.problems) > 0 {
		return nil, &statelang.Error{Problems: c.problems}
	}
	return p, nil
}

// compiler parses the expressions of one machine. It collects all problems instead of stopping at the first.
type compiler struct {
	machine  *statelang.Machine
	problems []statelang.Problem
}

// expression parses text. If that fails, it records a problem at path, the expression's location in the definition.
func (c *compiler) expression(path, text string) *expression.Expression {
	e, err := expression.Parse(text)
	if err != nil {
		c.problems = append(c.problems, c.machine.Problem(path, err.Error()))
	}
	return e
}

// state parses all expressions of a state.
func (c *compiler) state(s *statelang.State) *state {
	compiled := &state{State: s}
	for i, v := range s.Input {
		compiled.input = append(compiled.input, c.value(fmt.Sprintf("%s.Input[%d]", s.Path, i), v))
	}
	for _, a := range s.Output {
		compiled.output = append(compiled.output, namedValue{a.Name, c.value(s.Path+".Output."+a.Name, a.Value)})
	}
	for _, r := range s.Status {
		when := c.expression(s.Path+".Status["+strconv.Quote(r.Expression)+"]", r.Expression)
		compiled.statusRulesAsWritten = append(compiled.statusRulesAsWritten, statusRule{when, Status(r.Status)})
	}
	for _, i := range s.StatusOrder() {
		compiled.statusRules = append(compiled.statusRules, compiled.statusRulesAsWritten[i])
	}
	for i, b := range s.Choices {
		if b.Expression == "" { // Seata's visual designer saves choices without an expression. They are never taken.
			continue
		}
		when := c.expression(fmt.Sprintf("%s.Choices[%d].Expression", s.Path, i), b.Expression)
		compiled.choices = append(compiled.choices, choiceBranch{when, b.Next})
	}
	if l := s.Loop; l != nil {
		compiled.items = c.value(s.Path+".Loop.Collection", l.Collection)
		compiled.condition = c.expression(s.Path+".Loop.CompletionCondition", l.CompletionCondition)
	}
	if s.Type == statelang.ScriptTask && s.ScriptType == Groovy {
		if _, err := expression.ParseScript(s.ScriptContent); err != nil {
			c.problems = append(c.problems, c.machine.Problem(s.Path+".ScriptContent", err.Error()))
		}
	}
	return compiled
}

// Groovy is the built-in ScriptType, for which the application need not register a runner.
const Groovy = "groovy"

// value is a compiled JSON value that may contain expressions. It is nil, a scalar,
// an *expression.Expression, a []value for a list, or a []namedValue for an object.
// An object is a sorted slice instead of a map, so that its $Sequence expressions
// always draw their ids in the same order.
type value any

// value compiles a JSON value. Every string that begins with "$" is parsed as an expression.
func (c *compiler) value(path string, v any) value {
	switch v := v.(type) {
	case string:
		if len(v) > 0 && v[0] == '$' {
			return c.expression(path, v)
		}
	case []any:
		list := make([]value, len(v))
		for i, item := range v {
			list[i] = c.value(path+"["+strconv.Itoa(i)+"]", item)
		}
		return list
	case map[string]any:
		m := make([]namedValue, 0, len(v))
		for _, key := range slices.Sorted(maps.Keys(v)) {
			m = append(m, namedValue{key, c.value(path+"."+key, v[key])})
		}
		return m
	}
	return v
}

// evaluate computes v by evaluating its expressions, with root as #root. It calls sequence to get the id for each
// $Sequence expression.
func evaluate(v value, root any, sequence func(name string) string) (any, error) {
	switch v := v.(type) {
	case *expression.Expression:
		if v.Kind == expression.Sequence {
			return sequence(v.Argument), nil
		}
		return v.Eval(root)
	case []value:
		list := make([]any, len(v))
		for i, item := range v {
			x, err := evaluate(item, root, sequence)
			if err != nil {
				return nil, err
			}
			list[i] = x
		}
		return list, nil
	case []namedValue:
		m := make(map[string]any, len(v))
		for _, item := range v {
			x, err := evaluate(item.value, root, sequence)
			if err != nil {
				return nil, err
			}
			if x != nil { // As in Seata, null fields are left out.
				m[item.name] = x
			}
		}
		return m, nil
	}
	return v, nil
}
