package action

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// This file makes sure that a failed phase one is cancelled, even if its transaction commits. For example, a payment
// is declined, and the caller pays in another way.
//
// To doom a branch is to store ext.CancelOnly data at the coordinator. A try's own data is replaced. Not every
// coordinator sends a commit request for a compensable call, so after its failure a second branch of type TCC takes its
// place. To reprieve a branch is to reverse this.
//
// A branch is doomed before its error is returned. A process that crashes cannot do that, but its transaction normally
// rolls back: either the process was the initiator, or its branch is missing from the receipt. Where no receipt is
// checked, the branch is doomed from the start, and reprieved when phase one has succeeded.

// outcomeTimeout bounds the requests that store the outcome of phase one. They are sent even if the caller's context
// has ended.
const outcomeTimeout = 5 * time.Second

type phaseOneKey struct{}

// phaseOne is the state of a branch that this process has registered.
type phaseOne struct {
	// coordinator is nil inside a saga step, where the branch has no phase two.
	coordinator rm.Coordinator
	env         Environment
	scope       *inflight.Scope
	failures    *failureList
	// branch has the application data as it was registered.
	branch rm.Branch
	calls  inflight.CallWatch

	mu sync.Mutex
	// data is the application data for phase two, which Share may replace.
	data string
	// doomedBy is the id of the branch that has the ext.CancelOnly data, or 0.
	doomedBy int64
	// refused is ext.CancelOnly.Refused.
	refused bool
	// nested lists the actions that this phase one has called.
	nested []*phaseOne
}

// phaseOneOf returns the state of the branch that ctx carries, or nil if this process has not registered that branch.
func phaseOneOf(ctx context.Context) *phaseOne {
	p, _ := ctx.Value(phaseOneKey{}).(*phaseOne)
	if b, ok := BranchFrom(ctx); !ok || p == nil || b.ID != p.branch.ID {
		return nil
	}
	return p
}

// register registers the branch, and dooms it if a crash of this process would not prevent the commit.
func (p *phaseOne) register(ctx context.Context) (err error) {
	crashRollsBack := p.scope.IsInitiator() || (p.scope.Checked() && p.scope.UsesReceipts() && p.scope.Run() == "")
	r := rm.Registration{Type: p.branch.Type, ApplicationData: p.data}
	var doomed bool
	// If the caller does not wait for the handler, the commit may rightly come before phase one has ended.
	if !crashRollsBack && !inflight.Unawaited(ctx, p.branch.XID) {
		r.CancelOnly = &doomed
	}
	p.branch.ID, err = p.addBranch(ctx, r)
	if doomed {
		p.doomedBy = p.branch.ID
	}
	return err
}

// addBranch registers r under the action's name. The scope counts the branch, so that the commit can check for
// unexpected branches.
func (p *phaseOne) addBranch(ctx context.Context, r rm.Registration) (int64, error) {
	r.XID = p.branch.XID
	r.ResourceID = p.branch.ResourceID
	r.RequestKey = p.scope.NewRequestKey()
	id, err := p.coordinator.RegisterBranch(ctx, r)
	if err != nil {
		return 0, err
	}
	p.scope.Registered()
	return id, nil
}

func (p *phaseOne) addNested(nested *phaseOne) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nested = append(p.nested, nested)
}

// finish stores the outcome of phase one, which has ended with err. It returns the error for the action's caller.
func (p *phaseOne) finish(ctx context.Context, err error) error {
	if p == nil || p.coordinator == nil {
		return err
	}
	refusal := sqlctx.ActionOf(ctx).Refusal()
	err = cmp.Or(err, refusal) // A phase one that has ignored the refusal lacks its write.
	if err == nil {
		err = p.reprieve(ctx)
	}
	if err == nil {
		p.scope.NoteChange()
	}
	if err == nil || errors.Is(context.Cause(ctx), ErrRolledBack) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), outcomeTimeout)
	defer cancel()
	doomErr := p.doom(ctx, refusal != nil)
	all := p.withNested()
	for _, nested := range all[1:] {
		doomErr = cmp.Or(doomErr, nested.doom(ctx, false /* refused */))
	}
	if slices.ContainsFunc(all, func(q *phaseOne) bool { return q.calls.HasBranches() }) {
		doomErr = cmp.Or(doomErr, errCalledBranches)
	}
	switch {
	case doomErr == nil:
		for _, failed := range all {
			failed.failures.add(failed)
		}
	case !errors.Is(doomErr, rm.ErrNotActive):
		p.scope.Fail(fmt.Errorf("action %q has failed, and only a rollback can cancel it: %w: %w", p.env.Action, doomErr, err))
	}
	return err
}

var errCalledBranches = errors.New("a service that it called has registered a branch")

// withNested returns p, followed by the actions that it has called directly or indirectly.
func (p *phaseOne) withNested() []*phaseOne {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := []*phaseOne{p}
	for _, nested := range p.nested {
		all = append(all, nested.withNested()...)
	}
	return all
}

// doom makes a commit cancel the branch. refused is ext.CancelOnly.Refused.
func (p *phaseOne) doom(ctx context.Context, refused bool) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	stored := p.doomedBy != 0 && p.refused == refused
	p.refused = refused
	if p.branch.Type != protocol.TypeTCC && (p.doomedBy == 0 || p.doomedBy == p.branch.ID) {
		p.doomedBy, err = p.addBranch(ctx, rm.Registration{Type: protocol.TypeTCC, ApplicationData: p.cancelOnly(p.branch.ID)})
		if err != nil {
			return err
		}
		return p.drop(ctx, p.branch.ID)
	}
	if stored {
		return nil
	}
	p.doomedBy = cmp.Or(p.doomedBy, p.branch.ID)
	return p.store(ctx)
}

// repeat prepares a doomed branch for another run of phase one. Like a registration, it fails if the transaction has
// been decided.
func (p *phaseOne) repeat(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nested = nil
	return p.store(ctx)
}

// reprieve lets a commit keep the work of a doomed branch. After an error, the branch may or may not be doomed.
func (p *phaseOne) reprieve(ctx context.Context) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	doomedBy := p.doomedBy
	if doomedBy == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), outcomeTimeout)
	defer cancel()
	p.doomedBy = 0
	err = p.store(ctx)
	if err == nil && doomedBy != p.branch.ID {
		err = p.drop(ctx, doomedBy)
	}
	if err != nil {
		return fmt.Errorf("report its success: %w", err)
	}
	return nil
}

// share replaces the application data for phase two.
func (p *phaseOne) share(ctx context.Context, data string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.data = data
	return p.store(ctx)
}

// store sends the current application data to the coordinator. The caller holds p.mu.
func (p *phaseOne) store(ctx context.Context) error {
	switch p.doomedBy {
	case 0:
		return p.report(ctx, p.branch.ID, protocol.BranchRegistered, p.data)
	case p.branch.ID:
		return p.report(ctx, p.branch.ID, protocol.BranchRegistered, p.cancelOnly(0))
	}
	return p.report(ctx, p.doomedBy, protocol.BranchRegistered, p.cancelOnly(p.branch.ID))
}

// drop gives a branch the status with which no coordinator sends it a phase-two request.
func (p *phaseOne) drop(ctx context.Context, id int64) error {
	return p.report(ctx, id, protocol.BranchPhaseOneFailed, "")
}

// report sets the status and the data of the action's branch, or of the branch that dooms it.
func (p *phaseOne) report(ctx context.Context, id int64, status protocol.BranchStatus, data string) error {
	b := p.branch
	b.ApplicationData = data
	if id != b.ID {
		b.ID = id
		b.Type = protocol.TypeTCC
	}
	return p.coordinator.ReportBranch(ctx, rm.Report{Branch: b, Status: status})
}

// cancelOnly returns the data of a doomed branch. call is ext.CancelOnly.Call.
func (p *phaseOne) cancelOnly(call int64) string {
	return ext.CancelOnly{Call: call, Refused: p.refused, Data: p.data}.String()
}

// failuresPerGeneration bounds the memory of a failureList.
const failuresPerGeneration = 1024

// failureList holds the recent failures of an action without a fence. A caller that repeats the action with the same
// argument continues in the same branch. An outside service may recognize a payment by its argument, so the cancel of a
// separate first branch would undo the payment that the second branch has made.
type failureList struct {
	mu    sync.Mutex
	byXID aging.Map[string, []*phaseOne]
}

func (l *failureList) add(p *phaseOne) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if list := l.byXID.Get(p.branch.XID); !p.env.Fenced && !slices.Contains(list, p) {
		l.byXID.PutBounded(p.branch.XID, append(list, p), failuresPerGeneration)
	}
}

// take removes and returns the failed phase one that next repeats with the argument arg. It returns nil if there is none.
func (l *failureList) take(next *phaseOne, arg any) *phaseOne {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.byXID.Get(next.branch.XID)
	for i, p := range list {
		if data, err := encodeChecked(p.env, arg); err == nil && data == p.branch.ApplicationData && p.scope == next.scope {
			l.byXID.PutBounded(p.branch.XID, slices.Delete(list, i, i+1), failuresPerGeneration)
			return p
		}
	}
	return nil
}

// CancelOnly reports whether a phase-two request for b must run the cancel, even if it is a request to commit. It also
// returns the branch of the failed phase one, which differs from b for a compensable call.
func CancelOnly(b rm.Branch) (failed rm.Branch, ok bool) {
	c, ok := ext.ParseCancelOnly(b.ApplicationData)
	if c.Call != 0 {
		b.ID = c.Call
		b.Type = protocol.TypeSagaAnnotation
	}
	return b, ok
}
