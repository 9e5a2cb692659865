package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/machine"
)

// The optional keys in the output of a wait that has received a signal. See Received.
const (
	KeySignal      = "signal"
	KeySignalRow   = "signalRow"
	KeyNeedsNoUndo = "noUndo"
)

// Received describes the signal that has ended a wait.
type Received struct {
	Name string
	// RowID is set if the flow has a handler to which the signal can be handed back.
	RowID string
	// NeedsNoUndo is true if the flow lists the signals to hand back, and this one is not among them.
	NeedsNoUndo bool
}

// ReceivedBy returns the signal of a wait that has succeeded.
func ReceivedBy(wait *machine.Row) Received {
	out, _ := wait.Output.(map[string]any)
	name, _ := out[KeySignal].(string) // A wait for one signal has that signal's name.
	id, _ := out[KeySignalRow].(string)
	return Received{Name: cmp.Or(name, wait.Name), RowID: id, NeedsNoUndo: out[KeyNeedsNoUndo] == true}
}

// Tree reads the logs of the sagas that are nested in each other.
type Tree struct {
	Load     func(id string) (*machine.Log, error)
	Children func(parentID string) ([]string, error)
}

// BusinessKey returns the business key of the outermost saga around i, because a nested saga has none.
func (t Tree) BusinessKey(i *machine.Instance) (string, error) {
	colon := strings.LastIndexByte(i.ParentID, ':')
	if colon < 0 {
		return i.BusinessKey, nil
	}
	outer, err := t.Load(i.ParentID[:colon])
	if err != nil {
		return "", err
	}
	return t.BusinessKey(outer.Instance)
}

// Uncovered is like History.Uncovered, but treats the steps of nested and outer sagas like the saga's own.
func (t Tree) Uncovered(log *machine.Log) ([]*machine.Row, error) {
	return t.notFollowedBy(hasUndoToRun, log, receipts(log.Rows))
}

// Unused returns the uncovered waits after which no step has done any work, with or without an undo. The saga cannot have
// refunded their signals itself.
func (t Tree) Unused(log *machine.Log) ([]*machine.Row, error) {
	return t.notFollowedBy(mayHaveWorked, log, receipts(log.Rows))
}

// stepFilter selects rows of steps.
type stepFilter func(*machine.Row) bool

// notFollowedBy returns those of a log's ended rows after which no step that matches has begun.
func (t Tree) notFollowedBy(matches stepFilter, log *machine.Log, ended []*machine.Row) ([]*machine.Row, error) {
	if len(ended) == 0 {
		return nil, nil
	}
	steps, err := t.steps(matches, log.Rows)
	if err != nil {
		return nil, err
	}
	ended = withoutCovered(ended, steps)
	parent := log.Instance.ParentID // "instance:row"
	colon := strings.LastIndexByte(parent, ':')
	if len(ended) == 0 || colon < 0 {
		return ended, nil
	}

	outer, err := t.Load(parent[:colon])
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(outer.Rows, func(r *machine.Row) bool { return r.ID == parent[colon+1:] && r.Status == machine.Succeeded })
	if i < 0 { // The outer saga has no result to act on.
		return ended, nil
	}
	if call, err := t.notFollowedBy(matches, outer, []*machine.Row{outer.Rows[i]}); len(call) == 0 {
		return nil, err
	}
	return ended, nil
}

// steps returns the steps that match, and the nested sagas that contain such a step.
func (t Tree) steps(matches stepFilter, rows []*machine.Row) (found []*machine.Row, err error) {
	for _, r := range rows {
		has := matches(r)
		if Kind(r.Type) == Child && !r.IsCompensation() {
			has, err = t.contains(matches, r)
			if err != nil {
				return nil, err
			}
		}
		if has {
			found = append(found, r)
		}
	}
	return found, nil
}

func (t Tree) contains(matches stepFilter, call *machine.Row) (bool, error) {
	ids, err := t.Children(call.InstanceID + ":" + call.ID)
	if len(ids) == 0 {
		return false, err
	}
	nested, err := t.Load(ids[0])
	if err != nil {
		return false, err
	}
	steps, err := t.steps(matches, nested.Rows)
	return len(steps) > 0, err
}

func mayHaveWorked(r *machine.Row) bool { return isStepOrChild(r) && r.Status != machine.Failed }

func hasUndoToRun(r *machine.Row) bool { return r.ForUpdate && mayHaveWorked(r) }

// receipts returns the waits that have received a signal, the last first.
func receipts(rows []*machine.Row) (waits []*machine.Row) {
	for _, r := range slices.Backward(rows) {
		if Kind(r.Type) == Wait && r.Status == machine.Succeeded {
			waits = append(waits, r)
		}
	}
	return waits
}

// withoutCovered deletes the rows after whose end one of the steps has begun.
func withoutCovered(ended, steps []*machine.Row) []*machine.Row {
	return slices.DeleteFunc(ended, func(r *machine.Row) bool {
		for _, step := range slices.Backward(steps) {
			if Begun(step) > outputInt(r, keyEndSeq) && !inParallelBranches(r.ServiceMethod, step.ServiceMethod) {
				return true
			}
		}
		return false
	})
}
