package states

import (
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// outline builds the summary of a machine that is sent to the coordinator. It contains only the names of the states,
// the successors of each state, and the state that compensates it.
func outline(m *statelang.Machine) protocol.SagaOutline {
	o := protocol.SagaOutline{States: []string{m.StartState}}
	for _, name := range m.Order {
		if name != m.StartState {
			o.States = append(o.States, name)
		}
	}
	// The outline refers to each state by its index in o.States.
	for _, name := range o.States {
		s := m.States[name]
		next := []int{}
		add := func(to string) {
			if index := slices.Index(o.States, to); index >= 0 && !slices.Contains(next, index) {
				next = append(next, index)
			}
		}
		add(s.Next)
		for _, c := range s.Choices {
			add(c.Next)
		}
		add(s.Default)
		for _, c := range s.Catch {
			add(c.Next)
		}
		o.Next = append(o.Next, next)
		o.Undo = append(o.Undo, slices.Index(o.States, s.CompensateState)) // -1 if the state has no compensation
	}
	return o
}
