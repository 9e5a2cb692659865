package tcc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/rm"
)

// maxRetention limits how long a failed try is remembered, and how long the context of a successful try stays open. The
// limit is needed because the caller's context may never end, and phase two may go to another process.
const maxRetention = time.Hour

var errTryPanicked = errors.New("it panicked")

// tryTracker tracks the tries of one action in this process, so that a confirm can wait for tries that are still
// running and can find out whether they failed. The commit itself cannot always wait for them, because the transaction
// may have begun in another process, which does not know about them.
type tryTracker struct {
	mu sync.Mutex
	// running holds the tries in progress. It is keyed by XID and not by branch, because a confirm request can arrive
	// before the registration response that gives the try its branch ID.
	running map[string]map[*attempt]struct{}
	// openContexts holds the cancel functions of successful tries whose contexts are still open.
	openContexts map[branchKey]context.CancelFunc
	// failed holds the failed tries until their branches are canceled.
	failed map[branchKey]*attempt
}

type branchKey struct {
	xid string
	id  int64
}

// attempt is one call of a try. Other goroutines may read branch, isOnlyTry and err after done is closed.
type attempt struct {
	branch branchKey
	// isOnlyTry is true if only this process tries the branch. It is false for TryIn, because the remote caller may
	// have repeated a failed try successfully.
	isOnlyTry bool
	err       error
	done      chan struct{}
	// expiry removes a failed try from tryTracker.failed after maxRetention. tryTracker.mu guards it.
	expiry *time.Timer
}

func newTryTracker() *tryTracker {
	return &tryTracker{
		running:      make(map[string]map[*attempt]struct{}),
		openContexts: make(map[branchKey]context.CancelFunc),
		failed:       make(map[branchKey]*attempt),
	}
}

// run runs a try in the global transaction globalXID. It calls enlist, which returns a context with the branch, and
// passes that context to try. After a successful try, the context stays open until phase two, because objects that the
// try has opened with it, such as sql.Rows, may still be in use.
func (t *tryTracker) run(globalXID string, enlist func() (context.Context, error), try func(context.Context) error) error {
	a := t.start(globalXID)
	defer t.finish(a)
	ctx, err := enlist()
	if err != nil {
		return err // there is no branch, so finish does not remember this attempt
	}
	b, _ := BranchFrom(ctx)
	a.branch.id = b.ID
	a.isOnlyTry = b.ApplicationData != "" // The branch has application data only if this process registered it.

	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if a.err != nil {
			cancel()
		} else {
			t.keepOpen(ctx, a.branch, cancel)
		}
	}()
	a.err = try(ctx)
	return a.err
}

// start records a running try. Its error starts as errTryPanicked, and run replaces it only if the try returns.
func (t *tryTracker) start(globalXID string) *attempt {
	a := &attempt{branch: branchKey{xid: globalXID}, err: errTryPanicked, done: make(chan struct{})}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running[globalXID] == nil {
		t.running[globalXID] = make(map[*attempt]struct{})
	}
	t.running[globalXID][a] = struct{}{}
	return a
}

// finish removes a try from the running tries, remembers it if it failed, and wakes the confirms that wait for it.
func (t *tryTracker) finish(a *attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	globalXID := a.branch.xid
	delete(t.running[globalXID], a)
	if len(t.running[globalXID]) == 0 {
		delete(t.running, globalXID)
	}
	if earlier := t.failed[a.branch]; earlier != nil { // The try was repeated in its branch.
		earlier.expiry.Stop()
		delete(t.failed, a.branch)
	}
	if a.isOnlyTry && a.err != nil {
		t.failed[a.branch] = a
		a.expiry = time.AfterFunc(maxRetention, func() { t.release(a.branch) })
	}
	close(a.done)
}

// keepOpen stores cancel, so that phase two can cancel the context of a successful try. The entry is removed when ctx
// ends, and after maxRetention at the latest.
func (t *tryTracker) keepOpen(ctx context.Context, b branchKey, cancel context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if earlier := t.openContexts[b]; earlier != nil { // the caller has repeated the try
		t.openContexts[b] = func() { earlier(); cancel() }
	} else {
		t.openContexts[b] = cancel
	}
	limit := time.AfterFunc(maxRetention, cancel)
	context.AfterFunc(ctx, func() {
		limit.Stop()
		t.release(b)
	})
}

// release forgets the branch's try and cancels its context.
func (t *tryTracker) release(b branchKey) {
	t.mu.Lock()
	cancel := t.openContexts[b]
	delete(t.openContexts, b)
	if a := t.failed[b]; a != nil {
		a.expiry.Stop()
		delete(t.failed, b)
	}
	t.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}

// await waits for the running tries of b's transaction, and reports whether b's try has failed in this process. It
// returns an error if ctx ends during the wait.
func (t *tryTracker) await(ctx context.Context, b rm.Branch) (failed bool, err error) {
	t.mu.Lock()
	attempts := slices.Collect(maps.Keys(t.running[b.XID]))
	t.mu.Unlock()

	for _, a := range attempts {
		select {
		case <-a.done:
		case <-ctx.Done():
			return false, fmt.Errorf("a try of the transaction is still running: %w", context.Cause(ctx))
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	return t.failed[branchKey{b.XID, b.ID}] != nil, nil
}
