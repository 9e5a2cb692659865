package tcc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/rm"
)

// maxRetention is how long a finished try is remembered, and its context stays open, if nothing ends that sooner: the
// caller's context may never end, and phase two may go to another process.
const maxRetention = time.Hour

var errTryPanicked = errors.New("it panicked")

// tries orders phase two after the tries of one action in this process. The transaction may have begun in another
// process, whose commit cannot know of them.
type tries struct {
	mu sync.Mutex
	// running is by XID, since a confirm can overtake the answer that gives a try its branch id.
	running map[string]map[*attempt]struct{}
	// open ends the contexts of successful tries.
	open map[branchKey]context.CancelFunc
	// failed has the failed tries, until their cancel.
	failed map[branchKey]*attempt
}

type branchKey struct {
	xid string
	id  int64
}

// attempt is one call of a try. Others read its fields after done is closed.
type attempt struct {
	branch branchKey
	// only is false in a branch of TryIn, whose caller may have repeated the try with success.
	only bool
	err  error
	done chan struct{}
	// overtaken: a confirm of the transaction arrived while the try ran. tries.mu guards it, and expiry.
	overtaken bool
	expiry    *time.Timer
}

func newTries() *tries {
	return &tries{
		running: make(map[string]map[*attempt]struct{}),
		open:    make(map[branchKey]context.CancelFunc),
		failed:  make(map[branchKey]*attempt),
	}
}

// run calls enlist, which returns a context with the branch, and then try. The context of a successful try stays open
// until phase two, because what it has opened, such as rows, may still be in use.
func (t *tries) run(x string, enlist func() (context.Context, error), try func(context.Context) error) error {
	a := t.start(x)
	defer t.finish(a)
	ctx, err := enlist()
	if err != nil {
		return err
	}
	b, _ := BranchFrom(ctx)
	a.branch.id, a.only = b.ID, b.ApplicationData != "" // only a registration made here has data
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

func (t *tries) start(x string) *attempt {
	a := &attempt{branch: branchKey{xid: x}, err: errTryPanicked, done: make(chan struct{})}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running[x] == nil {
		t.running[x] = make(map[*attempt]struct{})
	}
	t.running[x][a] = struct{}{}
	return a
}

func (t *tries) finish(a *attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	x := a.branch.xid
	if delete(t.running[x], a); len(t.running[x]) == 0 {
		delete(t.running, x)
	}
	if a.only && a.err != nil {
		t.failed[a.branch] = a
		a.expiry = time.AfterFunc(maxRetention, func() { t.release(a.branch) })
	}
	close(a.done)
}

func (t *tries) keepOpen(ctx context.Context, b branchKey, cancel context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if earlier := t.open[b]; earlier != nil { // the caller has repeated the try
		t.open[b] = func() { earlier(); cancel() }
	} else {
		t.open[b] = cancel
	}
	limit := time.AfterFunc(maxRetention, cancel)
	context.AfterFunc(ctx, func() {
		limit.Stop()
		t.release(b)
	})
}

// release forgets the branch's try, and ends its context.
func (t *tries) release(b branchKey) {
	t.mu.Lock()
	cancel := t.open[b]
	delete(t.open, b)
	if a := t.failed[b]; a != nil {
		a.expiry.Stop()
		delete(t.failed, b)
	}
	t.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}

// await waits for the running tries of b's transaction, and returns an error if b must not be confirmed.
func (t *tries) await(ctx context.Context, b rm.Branch) error {
	t.mu.Lock()
	var attempts []*attempt
	for a := range t.running[b.XID] {
		a.overtaken = true
		attempts = append(attempts, a)
	}
	t.mu.Unlock()
	for _, a := range attempts {
		select {
		case <-a.done:
		case <-ctx.Done():
			return fmt.Errorf("a try of the transaction is still running: %w", context.Cause(ctx))
		}
	}
	t.mu.Lock()
	a := t.failed[branchKey{b.XID, b.ID}]
	t.mu.Unlock()
	switch {
	case a == nil:
	case a.overtaken:
		return Unretryable(fmt.Errorf("the transaction was committed while its try was running, and the try then failed "+
			"(a service must wait for its tries before it answers): %w", a.err))
	default: // the program may have seen the error, and have chosen to commit
		slog.ErrorContext(ctx, "a TCC branch is confirmed although its try failed; return the error of Try, and use the fence",
			"action", b.ResourceID, "xid", b.XID, "branch", b.ID, "error", redact.Error(a.err))
	}
	return nil
}
