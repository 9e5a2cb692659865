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

// ErrRolledBack means that the context of phase one was canceled, because the coordinator requested the branch's
// rollback while phase one was still running.
var ErrRolledBack = errors.New("the global transaction was rolled back meanwhile")

// Running tracks the phase-one calls of an action that are in progress in this process, so that a rollback can cancel
// them. Otherwise a phase one that hangs would keep its database transaction open, and the rollback would have to wait
// for that transaction. The zero value is ready for use.
type Running struct {
	mu sync.Mutex
	// cancels holds the cancel functions of each branch's running calls. They are stored as pointers because Go cannot
	// compare functions.
	cancels map[branchID][]*context.CancelCauseFunc

	failures failureList
}

type branchID struct {
	xid string
	id  int64
}

// Run calls phaseOne for the branch that ctx carries, with a context that End can cancel. Run does not cancel that
// context when phaseOne returns, because the result of phaseOne may still need it. The context is released when ctx
// ends.
//
// If phaseOne fails or panics, Run arranges that the branch is cancelled even if the transaction commits. If it cannot
// arrange that, it prevents the commit.
func (r *Running) Run(ctx context.Context, phaseOne func(context.Context) error) (err error) {
	b, _ := BranchFrom(ctx)
	key := branchID{b.XID, b.ID}
	ctx, cancel := context.WithCancelCause(ctx)
	r.mu.Lock()
	if r.cancels == nil {
		r.cancels = make(map[branchID][]*context.CancelCauseFunc)
	}
	r.cancels[key] = append(r.cancels[key], &cancel) // A caller may run the try of one branch twice.
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.cancels[key] = slices.DeleteFunc(r.cancels[key], func(e *context.CancelCauseFunc) bool { return e == &cancel })
		if len(r.cancels[key]) == 0 {
			delete(r.cancels, key)
		}
	}()

	err = errPanicked // stays if phaseOne does not return
	defer func() { err = phaseOneOf(ctx).finish(ctx, err) }()
	err = phaseOne(ctx)
	if err == nil {
		return nil
	}
	// If a rollback has canceled phase one, add that cause to the error, unless the error already includes it.
	cause := context.Cause(ctx)
	if errors.Is(cause, ErrRolledBack) && !errors.Is(err, ErrRolledBack) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// End cancels the context of the branch's phase one, if it is still running, with the cause ErrRolledBack. End does not
// wait for phase one to return, because phase one may ignore its context.
func (r *Running) End(b rm.Branch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, cancel := range r.cancels[branchID{b.XID, b.ID}] {
		(*cancel)(ErrRolledBack)
	}
}

// Track calls phaseOne, which registers a branch of the named action and does its work, and records the call as a write
// in progress. If this process began the global transaction of ctx, the commit waits for the call to return. If the
// call fails while the commit is waiting, the transaction rolls back instead.
func Track(ctx context.Context, name string, phaseOne func() error) error {
	op, err := inflight.ScopeOf(ctx).StartWrite(xid.Active(ctx), "action "+name)
	if err != nil {
		return fmt.Errorf("%w: %w", rm.ErrNotActive, err)
	}
	defer op.Done(errPanicked) // has an effect only if phaseOne does not return, because only the first Done counts
	err = phaseOne()
	op.Done(err)
	return err
}

var errPanicked = errors.New("it panicked")
