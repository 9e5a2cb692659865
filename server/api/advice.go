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

// examiner is a Coordinator that can ask the services of a transaction.
type examiner interface {
	Examine(ctx context.Context, s *storage.State) ext.Report
}

// advise adds what the operator can do, and the data that a repair by hand needs.
func (s *Server) advise(ctx context.Context, q *request, state *storage.State, d *operator.Details) {
	report := ext.Report{Error: "this server cannot ask its clients"}
	if c, ok := s.cfg.Coordinator.(examiner); ok {
		report = c.Examine(ctx, state)
	}
	connected := func(b *storage.Branch) bool { return s.connected(state, b) }
	a := advice.Advise(state, time.Now().UnixMilli(), connected, report)
	d.Actions, d.Advice, d.InFlight, d.Awaits = a.Actions, a.Note, a.InFlight, report.Awaits
	if report.Failed {
		d.InquiryError = report.Error
	}
	if d.Awaits != "" && len(d.Sagas) > 0 {
		markPassed(d.Sagas[len(d.Sagas)-1].States)
	}
	addArguments(state, d)
	if !s.maySeeInputs(q) {
		hideInputs(d)
	}
}

// maxArguments bounds the arguments in one answer, in bytes. That of the branch to resolve is always there.
const maxArguments = 256 << 10

func addArguments(state *storage.State, d *operator.Details) {
	branches := slices.Collect(branchesOf(state))
	for i, size := 0, 0; i < len(d.Parts) && size < maxArguments; i++ {
		d.Parts[i].Argument = advice.Argument(branches[i])
		size += len(d.Parts[i].Argument)
	}
}

// maySeeInputs reports whether the caller has the role operate. Without accounts that depends on the caller's address,
// which a request that another node passes on does not have.
func (s *Server) maySeeInputs(q *request) bool {
	who, err := s.authorize(q.request, operator.Operate)
	return err == nil && (!q.node || who.Name != "")
}

func hideInputs(d *operator.Details) {
	hide := func(text *string) { d.InputsHidden, *text = d.InputsHidden || *text != "", "" }
	for i := range d.Parts {
		hide(&d.Parts[i].Argument)
	}
	for _, offer := range d.Actions {
		if offer.Work != nil {
			hide(&offer.Work.Input)
		}
	}
}
