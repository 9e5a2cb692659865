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

// maxOutlineBytes is the size limit of an encoded outline, in bytes. Seata's tables allow 2000 characters of application
// data.
const maxOutlineBytes = 1900

// outlineData is the JSON form of application data that contains an outline.
type outlineData struct {
	Outline *SagaOutline `json:"qiao::saga,omitempty"`
}

// ApplicationData encodes the outline as the application data of a branch. It returns "" if the outline is too large.
func (o SagaOutline) ApplicationData() string {
	text, err := json.Marshal(outlineData{&o})
	if err != nil || len(text) > maxOutlineBytes { // invalid UTF-8 in a name is replaced, and is not an error
		return ""
	}
	return string(text)
}

// ParseSagaOutline decodes the outline in a branch's application data. ok is false if the outline is missing or
// invalid.
func ParseSagaOutline(data string) (o SagaOutline, ok bool) {
	var found outlineData
	if json.Unmarshal([]byte(data), &found) != nil || found.Outline == nil {
		return o, false
	}
	if !found.Outline.isValid() {
		return SagaOutline{}, false
	}
	return *found.Outline, true
}

// isValid reports whether the outline has at least one state, has an element of Next and Undo for each state, and
// refers only to states that exist.
func (o SagaOutline) isValid() bool {
	n := len(o.States)
	if n == 0 || len(o.Next) != n || len(o.Undo) != n {
		return false
	}
	outOfRange := func(index int) bool { return index < 0 || index >= n }
	for _, next := range o.Next {
		if slices.ContainsFunc(next, outOfRange) {
			return false
		}
	}
	for _, undo := range o.Undo {
		if undo != -1 && outOfRange(undo) {
			return false
		}
	}
	return true
}

// WholeSaga is the branch ID in a phase-two request that makes a saga engine continue or compensate a whole saga.
//
// A request with a real branch ID does the same, but also says that an operator has performed or undone that branch's
// step by hand. The step's result, if there is one, follows the first line of the request's application data. Seata's
// engines ignore the branch ID, so they repeat the step.
const WholeSaga = -1
