package api

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/advice"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// examiner is an optional interface of the Coordinator. Examine asks a transaction's services about the state of their
// work, for example whether a call is still in flight.
type examiner interface {
	Examine(ctx context.Context, s *storage.State) ext.Report
}

// advise adds to details the actions that the operator can take, and the data needed for a manual repair.
func (s *Server) advise(ctx context.Context, q *request, state *storage.State, details *operator.Details) {
	report := ext.Report{Error: "this server cannot ask its clients"}
	if c, ok := s.cfg.Coordinator.(examiner); ok {
		report = c.Examine(ctx, state)
	}

	connected := func(b *storage.Branch) bool { return s.isReceiverConnected(state, b) }
	advised := advice.Advise(state, time.Now().UnixMilli(), connected, report)
	details.Actions = advised.Actions
	details.Advice = advised.Note
	details.InFlight = advised.InFlight
	details.Awaits = report.Awaits
	if report.Failed {
		details.InquiryError = report.Error
	}
	// Awaits is set if the saga is waiting for a signal or a timer. It has no call
	// in flight then, so the state that began last is no longer running.
	if details.Awaits != "" && len(details.Sagas) > 0 {
		markPassed(details.Sagas[len(details.Sagas)-1].States)
	}

	addArguments(state, details)
	if !s.maySeeInputs(q) {
		hideInputs(details)
	}
}

// maxArguments limits the total size of the branch arguments in one response, in bytes. The argument of the branch to
// resolve is always included, as part of the offered action.
const maxArguments = 256 << 10

// addArguments fills in the arguments of the branches in d, until their total size reaches maxArguments.
func addArguments(state *storage.State, d *operator.Details) {
	branches := slices.Collect(branchesOf(state))
	size := 0
	for i := 0; i < len(d.Parts) && size < maxArguments; i++ {
		d.Parts[i].Argument = advice.Argument(branches[i])
		size += len(d.Parts[i].Argument)
	}
}

// maySeeInputs reports whether the caller may see the arguments of calls, which requires the operate role. If there are
// no accounts, that role depends on the caller's address. A request forwarded by another node has lost that address, so
// it is not granted access.
func (s *Server) maySeeInputs(q *request) bool {
	who, err := s.authorize(q.httpRequest, operator.Operate)
	return err == nil && (!q.fromPeer || who.Name != "")
}

// hideInputs removes the arguments of calls from d, and sets d.InputsHidden if there were any.
func hideInputs(d *operator.Details) {
	hide := func(text *string) {
		if *text != "" {
			d.InputsHidden = true
		}
		*text = ""
	}
	for i := range d.Parts {
		hide(&d.Parts[i].Argument)
	}
	for _, offer := range d.Actions {
		if offer.Work != nil {
			hide(&offer.Work.Input)
		}
	}
}
