package protocol

import (
	"encoding/json"
	"slices"
)

// SagaOutline summarizes a saga's state machine: the names of its states and the transitions between them. The saga
// engine sends it to the coordinator in the application data of the saga's first branch, so that operators can see the
// saga's progress.
type SagaOutline struct {
	// States holds the names of the states. The first is the start state.
	States []string `json:"states"`
	// Next[i] holds the indexes in States of the states that can follow state i.
	Next [][]int `json:"next"`
	// Undo[i] is the index of the state that compensates state i, or -1 if there is none.
	Undo []int `json:"undo"`
}

// maxOutline is the size limit of an encoded outline, in bytes. Seata's tables allow 2000 characters of application
// data.
const maxOutline = 1900

// outlined is the JSON form of application data that contains an outline.
type outlined struct {
	Outline *SagaOutline `json:"qiao::saga,omitempty"`
}

// ApplicationData encodes the outline as the application data of a branch. It returns "" if the outline is too large.
func (o SagaOutline) ApplicationData() string {
	text, err := json.Marshal(outlined{&o})
	if err != nil || len(text) > maxOutline { // invalid UTF-8 in a name is replaced, and is not an error
		return ""
	}
	return string(text)
}

// ParseSagaOutline decodes the outline in a branch's application data. ok is false if the outline is missing or
// invalid.
func ParseSagaOutline(data string) (o SagaOutline, ok bool) {
	var found outlined
	if json.Unmarshal([]byte(data), &found) != nil || found.Outline == nil {
		return o, false
	}
	o = *found.Outline
	n := len(o.States)
	outside := func(place int) bool { return place < 0 || place >= n }
	if n == 0 || len(o.Next) != n || len(o.Undo) != n ||
		slices.ContainsFunc(o.Next, func(next []int) bool { return slices.ContainsFunc(next, outside) }) ||
		slices.ContainsFunc(o.Undo, func(place int) bool { return place != -1 && outside(place) }) {
		return SagaOutline{}, false
	}
	return o, true
}

// WholeSaga is the branch ID in a phase-two request that makes a saga engine continue or compensate a whole saga.
//
// A request with a real branch ID does the same, but also says that an operator has performed or undone that branch's
// step by hand. The step's result, if there is one, follows the first line of the request's application data. Seata's
// engines ignore the branch ID, so they repeat the step.
const WholeSaga = -1
