package play

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/wiretap"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// watch reconstructs the Path of every global transaction from the messages between the services and the coordinator.
// Each service's proxy passes a message to the watch before it forwards the message. So the watch always sees a cause
// before its effect.
type watch struct {
	language     func(service string) string
	stepServices stepServices // maps the saga's states to services

	mu      sync.Mutex
	paths   []*Path
	pending map[requestKey]protocol.Message // requests that have no reply yet
	// merged holds the requests inside each merged message. Their replies are matched to them by position.
	merged    map[requestKey][]protocol.Message
	onRequest func(service string, m protocol.Message) // hook installed by beforeRegister
	errs      []error
	changed   chan struct{} // closed and replaced at each change
}

// requestKey identifies a request. The ID alone is not enough, because IDs are unique only within a connection.
type requestKey struct {
	service    string
	connection int
	id         int64
}

func newWatch(language func(string) string, steps stepServices) *watch {
	return &watch{
		language: language, stepServices: steps, pending: map[requestKey]protocol.Message{}, merged: map[requestKey][]protocol.Message{},
		changed: make(chan struct{}),
	}
}

// beforeRegister arranges for do to be called once, when a branch of the named service is about to be registered. do runs with w.mu
// held, before the coordinator receives the request.
func (w *watch) beforeRegister(service string, do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.onRequest = func(s string, m protocol.Message) {
		if r, ok := m.(*protocol.BranchRegister); ok && w.executor(s, r) == service {
			w.onRequest = nil
			do()
		}
	}
}

// removeHook removes the hook that beforeRegister installed, and reports whether the hook was still waiting to run.
func (w *watch) removeHook() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	wasInstalled := w.onRequest != nil
	w.onRequest = nil
	return wasInstalled
}

// recordError records a proxy's error, which pathsSince returns later. It ignores nil.
func (w *watch) recordError(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.errs = append(w.errs, err)
	}
}

// eventHandler returns the callback to which the named service's proxy passes its events.
func (w *watch) eventHandler(service string) func(wiretap.Event) {
	var inspector rpc.Inspector // needs no lock, as a proxy passes one event at a time
	return func(e wiretap.Event) {
		if e.Note != "" || e.Piece.Err != nil {
			return // broken connections are expected, since services get killed
		}
		header, message, err := inspector.Decode(e.Piece.Frame)
		w.mu.Lock()
		defer w.mu.Unlock()
		if err != nil {
			w.errs = append(w.errs, fmt.Errorf("a message of the %s service: %w", service, err))
			return
		}
		key := requestKey{service, e.Connection, header.ID}
		if e.Direction == wiretap.ToTarget {
			w.fromService(key, message, e.At)
		} else {
			w.fromCoordinator(key, message, e.At)
		}
		close(w.changed)
		w.changed = make(chan struct{})
	}
}

// fromService handles a message from a service: a request, or the reply to a phase-two request. w.mu must be held.
func (w *watch) fromService(key requestKey, m protocol.Message, now time.Time) {
	switch m := m.(type) {
	// Seata's clients can pack several requests into one Merged message. The
	// coordinator replies either with one MergedResult, which is matched by
	// position, or with a reply for each request's own ID. Prepare for both.
	case *protocol.Merged:
		w.merged[key] = m.Messages
		for i, inner := range m.Messages {
			if i < len(m.IDs) {
				w.fromService(requestKey{key.service, key.connection, int64(m.IDs[i])}, inner, now)
			}
		}
	case *protocol.BatchResult:
		for i, inner := range m.Messages {
			w.fromService(requestKey{key.service, key.connection, int64(m.IDs[i])}, inner, now)
		}
	case *protocol.BranchCommitResult:
		w.recordPhaseTwoReply(m.BranchOutcome, now)
	case *protocol.BranchRollbackResult:
		w.recordPhaseTwoReply(m.BranchOutcome, now)
	case *protocol.GlobalBegin, *protocol.GlobalCommit, *protocol.GlobalRollback, *protocol.GlobalReport,
		*protocol.BranchRegister, *protocol.BranchReport:
		w.pending[key] = m
		if w.onRequest != nil {
			w.onRequest(key.service, m)
		}
	}
}

// fromCoordinator handles a message from the coordinator: a reply, or a phase-two request. w.mu must be held.
func (w *watch) fromCoordinator(key requestKey, m protocol.Message, now time.Time) {
	switch m := m.(type) {
	case *protocol.MergedResult:
		requests := w.merged[key]
		for i, inner := range m.Messages {
			if i < len(requests) {
				w.recordReply(key.service, requests[i], inner, now)
			}
		}
	case *protocol.BatchResult:
		for i, inner := range m.Messages {
			w.fromCoordinator(requestKey{key.service, key.connection, int64(m.IDs[i])}, inner, now)
		}
	case *protocol.BranchCommit:
		w.countPhaseTwoRequest(m.BranchOrder)
	case *protocol.BranchRollback:
		w.countPhaseTwoRequest(m.BranchOrder)
	default:
		if request, ok := w.pending[key]; ok {
			delete(w.pending, key)
			w.recordReply(key.service, request, m, now)
		}
	}
}

// recordReply updates the paths with a service's request and the coordinator's reply to it.
func (w *watch) recordReply(service string, request, answer protocol.Message, now time.Time) {
	switch answer := answer.(type) {
	case *protocol.GlobalBeginResult:
		if answer.Code == protocol.ResultSuccess {
			w.paths = append(w.paths, &Path{XID: answer.XID, Began: service, began: now})
		}
	case *protocol.BranchRegisterResult:
		if request, ok := request.(*protocol.BranchRegister); ok {
			w.recordRegistration(service, request, answer, now)
		}
	case *protocol.GlobalCommitResult:
		if request, ok := request.(*protocol.GlobalCommit); ok {
			w.recordDecision(request.XID, "commit", answer.Status)
		}
	case *protocol.GlobalRollbackResult:
		if request, ok := request.(*protocol.GlobalRollback); ok {
			w.recordDecision(request.XID, "rollback", answer.Status)
		}
	case *protocol.GlobalReportResult:
		if request, ok := request.(*protocol.GlobalReport); ok {
			w.recordSagaStatus(request.XID, request.Status)
		}
	case *protocol.BranchReportResult:
		if request, ok := request.(*protocol.BranchReport); ok {
			w.recordStepEnd(request, now)
		}
	}
}

// recordRegistration adds a branch to its transaction's path. If the registration was refused, the branch has the ID 0.
func (w *watch) recordRegistration(service string, r *protocol.BranchRegister, answer *protocol.BranchRegisterResult, now time.Time) {
	p := w.findPath(r.XID)
	if p == nil {
		return // the transaction did not begin in this shop
	}
	service = w.executor(service, r)
	b := Branch{
		Service:   service,
		Language:  w.language(service),
		Mode:      r.Type.String(),
		ID:        answer.BranchID,
		OneMillis: now.Sub(p.began).Milliseconds(),
	}
	switch {
	case answer.Code != protocol.ResultSuccess:
		b.PhaseOne = "refused: " + answer.Message
		b.ID = 0
	case r.LockKey != "":
		b.PhaseOne = "locks " + r.LockKey
	case r.Type == protocol.TypeSaga:
		b.PhaseOne = "runs " + stepName(r.ResourceID)
	case r.Type == protocol.TypeXA:
		b.PhaseOne = "prepares"
	default:
		b.PhaseOne = "tries " + r.ResourceID
	}
	p.Branches = append(p.Branches, b)
}

// recordDecision records that a service has requested a "commit" or a "rollback", and the status in the reply.
func (w *watch) recordDecision(xid, asked string, status protocol.GlobalStatus) {
	if p := w.findPath(xid); p != nil {
		p.Asked = asked
		p.Answer = status.String()
	}
}

func (w *watch) countPhaseTwoRequest(o protocol.BranchOrder) {
	if b, _ := w.findBranch(o.XID, o.BranchID); b != nil {
		b.Orders++
	}
}

// recordPhaseTwoReply records a service's reply to a phase-two request.
func (w *watch) recordPhaseTwoReply(o protocol.BranchOutcome, now time.Time) {
	b, p := w.findBranch(o.XID, o.BranchID)
	if b == nil {
		return
	}
	switch o.Status {
	case protocol.BranchPhaseTwoCommitted:
		b.PhaseTwo = Committed
	case protocol.BranchPhaseTwoRollbacked:
		b.PhaseTwo = RolledBack
	default:
		b.PhaseTwo = o.Status.String()
	}
	b.TwoMillis = now.Sub(p.began).Milliseconds()
}

// findPath returns the transaction with the given XID, or nil.
func (w *watch) findPath(xid string) *Path {
	for _, p := range slices.Backward(w.paths) {
		if p.XID == xid {
			return p
		}
	}
	return nil
}

// findBranch returns a branch and its transaction. Either is nil if it is unknown.
func (w *watch) findBranch(xid string, id int64) (*Branch, *Path) {
	p := w.findPath(xid)
	if p == nil {
		return nil, nil
	}
	for i := range p.Branches {
		if p.Branches[i].ID == id {
			return &p.Branches[i], p
		}
	}
	return nil, p
}

// pathsSince returns copies of the paths from index n on, a channel that is closed at the next change, and the errors
// recorded so far.
func (w *watch) pathsSince(n int) ([]Path, <-chan struct{}, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var copies []Path
	for _, p := range w.paths[n:] {
		c := *p
		c.Branches = slices.Clone(p.Branches)
		c.Reported = slices.Clone(p.Reported)
		copies = append(copies, c)
	}
	return copies, w.changed, errors.Join(w.errs...)
}
