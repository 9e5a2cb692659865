package inflight

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// Attempt is one run of a handler for a call that its caller may send several times. Of all attempts of a call, in any
// replica, only one may commit work. Package tm enforces that when the handler begins a transaction: see
// tm/repeatedcall.go. An Attempt is safe for concurrent use.
type Attempt struct {
	ext.CallID
	// Number is random and positive. It tells this attempt's keys from those of other attempts.
	Number int64
	// Keep is how long a further attempt may still arrive.
	Keep time.Duration

	mu sync.Mutex
	// next is the index of the first key that may still matter. All keys before it belong to this attempt, or to
	// transactions that have rolled back.
	next int
	// won is true once this attempt has committed a transaction. No other attempt then gets past that key.
	won bool
	// lost is the reason why this attempt must not commit work, or nil.
	lost error
	// readOnly holds lost for each transaction that began after it was set.
	readOnly map[string]error
}

type attemptKey struct{}

// WithAttempt returns the context for a handler of the call id. timeout is how long the caller waits for one attempt, or 0
// if that is unknown.
func WithAttempt(ctx context.Context, id ext.CallID, timeout time.Duration) context.Context {
	// Frameworks make up to five attempts by default. The margin is for their pauses, and for the handler's work before
	// its begin.
	const attempts, margin = 5, 2 * time.Minute
	keep := min(attempts*min(max(timeout, 0), ext.MaxKeep)+margin, ext.MaxKeep)
	return context.WithValue(ctx, attemptKey{}, &Attempt{CallID: id, Number: max(rand.Int64(), 1), Keep: keep})
}

// WithoutAttempt returns a context for transactions that have their own protection against repetition.
func WithoutAttempt(ctx context.Context) context.Context {
	return context.WithValue(ctx, attemptKey{}, (*Attempt)(nil))
}

// AttemptOf returns the Attempt of ctx, or nil.
func AttemptOf(ctx context.Context) *Attempt {
	a, _ := ctx.Value(attemptKey{}).(*Attempt)
	return a
}

// NextKey returns the call key for the attempt's next begin, and its index. The key is "" if the attempt has won or lost.
// lost is not nil if it has lost.
func (a *Attempt) NextKey() (key string, index int, lost error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.won || a.lost != nil {
		return "", 0, a.lost
	}
	return a.ID + "/" + strconv.Itoa(a.next), a.next, nil
}

// Pass records that the key with the given index is stored for this attempt, or for a transaction that has rolled back.
func (a *Attempt) Pass(index int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next = max(a.next, index+1)
}

// Win records that a transaction with one of the attempt's keys has committed.
func (a *Attempt) Win() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.won = true
}

// Lose records that another attempt may have committed, with the error for this attempt's writes.
func (a *Attempt) Lose(reason error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lost = reason
}

// MakeReadOnly makes AdmitBranch refuse the branches of transaction xid with reason.
func (a *Attempt) MakeReadOnly(xid string, reason error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.readOnly == nil {
		a.readOnly = make(map[string]error)
	}
	a.readOnly[xid] = reason
}

// AdmitBranch returns an error if transaction xid must not have branches. a may be nil.
func (a *Attempt) AdmitBranch(xid string) error {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.readOnly[xid]
}
