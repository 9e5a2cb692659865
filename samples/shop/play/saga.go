package play

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// This file handles saga mode for the watch, which reconstructs the course (Path) of
// each of the sample shop's transactions from the messages between the services and
// the coordinator. In a saga, the order service's engine registers a branch for each
// step and reports how it has ended, although another service does the step's work.

// stepServices maps each state of the shop's saga to the name of the service that the state calls.
type stepServices map[string]string

// readSteps extracts the steps from the JSON definition of a state machine.
func readSteps(machine []byte) (stepServices, error) {
	var m struct {
		States map[string]struct{ ServiceName string }
	}
	s := stepServices{}
	if err := json.Unmarshal(machine, &m); err != nil {
		return s, fmt.Errorf("the state machine of the order service: %w", err)
	}
	for name, state := range m.States {
		if state.ServiceName != "" {
			s[name] = state.ServiceName
		}
	}
	return s, nil
}

// stepName returns the state's name from the resource ID of a saga branch, which has the form <machine>#<state>.
func stepName(resource string) string {
	_, name, _ := strings.Cut(resource, "#")
	return name
}

// executor returns the service that does a branch's work. Normally that is the service that registers the branch. For a
// saga step, it is the service that the engine calls.
func (w *watch) executor(service string, r *protocol.BranchRegister) string {
	stepService := w.stepServices[stepName(r.ResourceID)]
	if r.Type == protocol.TypeSaga && stepService != "" {
		return stepService
	}
	return service
}

// recordSagaStatus records a status that the engine has reported for a saga.
func (w *watch) recordSagaStatus(xid string, status protocol.GlobalStatus) {
	p := w.findPath(xid)
	if p == nil {
		return
	}
	if n := len(p.Reported); n == 0 || p.Reported[n-1] != status.String() {
		p.Reported = append(p.Reported, status.String())
	}
}

// recordStepEnd records the engine's report that a saga step has succeeded, has failed or was undone.
func (w *watch) recordStepEnd(r *protocol.BranchReport, now time.Time) {
	b, p := w.findBranch(r.XID, r.BranchID)
	if b == nil || r.Type != protocol.TypeSaga {
		return
	}
	b.TwoMillis = now.Sub(p.began).Milliseconds()
	switch r.Status {
	case protocol.BranchPhaseTwoCommitted:
		b.PhaseTwo = "done"
	case protocol.BranchPhaseTwoRollbacked:
		b.PhaseTwo = "undone"
	case protocol.BranchPhaseOneFailed:
		b.PhaseTwo = "failed"
	default:
		b.PhaseTwo = r.Status.String()
	}
}
