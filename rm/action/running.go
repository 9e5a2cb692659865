package action

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// ErrRolledBack means that phase one was still running when the coordinator requested its branch's rollback, so its
// context was ended.
var ErrRolledBack = errors.New("the global transaction was rolled back meanwhile")

// Running knows the branches of an action whose phase one runs in this process. A phase one that
// hangs would otherwise keep its database transaction open, and phase two would wait for that. The
// zero value is ready for use.
type Running struct {
	mu   sync.Mutex
	ends map[branchID][]*context.CancelCauseFunc
}

type branchID struct {
	xid string
	id  int64
}

// Run calls phase one of the branch that ctx carries, with a context that ends when phase two
// undoes the branch. The context stays open when phase one has returned, because its result may
// need it; the end of ctx releases it.
func (r *Running) Run(ctx context.Context, phaseOne func(context.Context) error) error {
	b, _ := BranchFrom(ctx)
	at := branchID{b.XID, b.ID}
	ctx, end := context.WithCancelCause(ctx)
	r.mu.Lock()
	if r.ends == nil {
		r.ends = make(map[branchID][]*context.CancelCauseFunc)
	}
	r.ends[at] = append(r.ends[at], &end) // a caller may try one branch twice
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.ends[at] = slices.DeleteFunc(r.ends[at], func(e *context.CancelCauseFunc) bool { return e == &end }); len(r.ends[at]) == 0 {
			delete(r.ends, at)
		}
	}()
	err := phaseOne(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrRolledBack) && !errors.Is(err, ErrRolledBack) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// End ends the context of the branch's phase one, if that still runs. It does not wait for it: phase
// one may ignore its context.
func (r *Running) End(b rm.Branch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, end := range r.ends[branchID{b.XID, b.ID}] {
		(*end)(ErrRolledBack)
	}
}

// Track calls phaseOne, which registers a branch of the named action and does its work. If this process began the
// transaction of ctx, its commit waits for the call, and turns into a rollback if the call fails meanwhile.
func Track(ctx context.Context, name string, phaseOne func() error) error {
	op, err := inflight.ScopeOf(ctx).StartWrite(xid.FromContext(ctx), "action "+name)
	if err != nil {
		return fmt.Errorf("%w: %w", rm.ErrNotActive, err)
	}
	defer op.Done(errPanicked)
	err = phaseOne()
	op.Done(err)
	return err
}

var errPanicked = errors.New("it panicked")
