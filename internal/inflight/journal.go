package inflight

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Journal is the initiator's own record of the work that a rollback must undo. It is needed if the coordinator's store
// loses the transaction, or some of its branches: see "Lost branches" in tm/DESIGN.md.
//
// A nil *Journal is valid for the methods that add to it, and means that another process began the transaction. A
// Journal is safe for concurrent use.
type Journal struct {
	xid string

	mu sync.Mutex
	// branches holds the branches that this process has registered, in that order.
	branches []ownBranch
	// finished holds the ids of the branches that need no rollback. An id may arrive before its branch does, because the
	// coordinator's rollback request can overtake the response to the registration.
	finished map[int64]bool
	// committing is true if the coordinator has asked this process to commit a branch.
	committing bool
}

// Undoer rolls back a branch of this process, as it would at the coordinator's request.
type Undoer interface {
	Undo(ctx context.Context, branch protocol.BranchOrder) error
}

type ownBranch struct {
	protocol.BranchOrder
	undoer Undoer
	// guard is true if the branch was registered with a context of AsGuard.
	guard bool
}

type guardKey struct{}

// AsGuard returns a context for an AT statement that keeps its transaction from running twice. If the transaction is lost
// and other work may remain, that statement is left for the operator to undo.
func AsGuard(ctx context.Context) context.Context { return context.WithValue(ctx, guardKey{}, true) }

// journals maps an XID to its *Journal. Unlike a scope, a journal stays here after the transaction's timeout, when the
// coordinator rolls the branches back.
var journals sync.Map

// OpenJournal creates the journal of a transaction that this process has begun. The caller must Close it.
func OpenJournal(xid string) *Journal {
	j := &Journal{xid: xid}
	journals.Store(xid, j)
	return j
}

// Close hides the journal from JournalOf.
func (j *Journal) Close() { journals.CompareAndDelete(j.xid, j) }

// JournalOf returns the open journal of transaction xid, or nil.
func JournalOf(xid string) *Journal {
	v, _ := journals.Load(xid)
	j, _ := v.(*Journal)
	return j
}

// update calls change under the mutex, unless j is nil.
func (j *Journal) update(change func()) {
	if j == nil {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	change()
}

// Add records a branch whose registration the coordinator has confirmed.
func (j *Journal) Add(ctx context.Context, branch protocol.BranchOrder, undoer Undoer) {
	guard := branch.Type == protocol.TypeAT && ctx.Value(guardKey{}) != nil
	j.update(func() { j.branches = append(j.branches, ownBranch{branch, undoer, guard}) })
}

// SetData replaces the application data of a branch, which its rollback receives.
func (j *Journal) SetData(branchID int64, data string) {
	j.update(func() {
		for i, b := range slices.Backward(j.branches) {
			if b.BranchID == branchID {
				j.branches[i].ApplicationData = data
				return
			}
		}
	})
}

// Finish records that a branch is rolled back, or has nothing to undo.
func (j *Journal) Finish(branchID int64) {
	j.update(func() {
		if j.finished == nil {
			j.finished = make(map[int64]bool)
		}
		j.finished[branchID] = true
	})
}

// Reopen reverses Finish.
func (j *Journal) Reopen(branchID int64) { j.update(func() { delete(j.finished, branchID) }) }

// NoteCommit records that the coordinator has asked this process to commit a branch.
func (j *Journal) NoteCommit() { j.update(func() { j.committing = true }) }

// Committing reports whether NoteCommit was called.
func (j *Journal) Committing() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.committing
}

// HasUnfinished reports whether a branch of this process may still have changes.
func (j *Journal) HasUnfinished() bool { return len(j.unfinished()) > 0 }

func (j *Journal) unfinished() []ownBranch {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(j.branches), func(b ownBranch) bool { return j.finished[b.BranchID] })
}

// Undo rolls back the unfinished branches as the coordinator would: the latest first, and up to the first failure. The
// caller must know that the transaction has not committed, and never will. keepGuards spares the statements of AsGuard.
func (j *Journal) Undo(ctx context.Context, keepGuards bool) error {
	for _, b := range slices.Backward(j.unfinished()) {
		if b.guard && keepGuards {
			continue
		}
		if err := b.undoer.Undo(ctx, b.BranchOrder); err != nil {
			return fmt.Errorf("branch %d on %s: %w", b.BranchID, protocol.HideCredentials(b.ResourceID), err)
		}
		j.Finish(b.BranchID)
	}
	return nil
}

// NoteFailedWork records scopes that the scope's receipt leaves out because they have failed. A rollback must still cover
// their branches. s may be nil.
func (s *Scope) NoteFailedWork(failed []ext.Work) {
	if s == nil || len(failed) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range failed {
		if w.Branches > 0 && !slices.ContainsFunc(s.failedWork, func(known ext.Work) bool { return known.Scope == w.Scope }) {
			s.failedWork = append(s.failedWork, w)
		}
	}
}

// FailedWork returns the scopes with branches that were passed to NoteFailedWork.
func (s *Scope) FailedWork() []ext.Work {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.failedWork)
}

// ReachedOthers reports whether the scope has passed the transaction to another service, which may have registered
// branches.
func (s *Scope) ReachedOthers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.ReachedOthers()
}

// NoWorkNote returns the note for the final receipt of a handler that has tried to write, and has left nothing to undo.
// Otherwise it returns "". If a crash has lost the transaction's begin, every write is refused, and the note lets the
// initiator report a clean rollback.
func (s *Scope) NoWorkNote(final ext.Receipt) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	tried := s.tracker.hasWritten() || len(final.Scopes) > 0 // XA registers a branch before its first write
	// A service that has forwarded the request's header may forward the note too, although it has work of its own.
	if !tried || s.ledger.HasBranches() || s.ledger.ReachedOthers() || s.config.ForwardedPath != "" {
		return ""
	}
	return ", " + ext.NoWorkNote(xid.ID(s.config.XID))
}

// LeftNoWork records that the call's reply has the note of NoWorkNote.
func (c *Call) LeftNoWork() {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.record.LeftNoWork()
}
