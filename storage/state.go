package storage

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/protocol"
)

// Global is a global transaction without its branches. Times are milliseconds
// since the Unix epoch.
type Global struct {
	// ID is the number at the end of the XID.
	ID            int64
	Status        protocol.GlobalStatus
	ApplicationID string
	Group         string
	Name          string
	BeganAt       int64
	// TimeoutMillis is the timeout as Seata's formats store it, and as Java sees it. It cannot hold
	// very long timeouts, so use [Global.Timeout] to read it.
	TimeoutMillis int32
	// DueAt is when the coordinator must next check the transaction, for its timeout or for a retry of phase two. Zero
	// means never.
	DueAt int64
	// Attempts counts the rounds of phase two that did not finish the transaction. While an operator has stopped the
	// retries, it holds the bitwise complement of the count (see txn.IsStopped).
	Attempts int32
	// Evidence describes why phase two is failing, or why the transaction waits for an operator.
	Evidence string
	Labels   Labels
	// Tracked is true if the elected node of a shared store began the transaction, and so may remember its reads. Seata's
	// coordinator would accept its overwrites unchecked. While such a transaction is open, SQL and Redis therefore
	// store it in a form that Seata's coordinator refuses. Other stores do not keep the field.
	Tracked bool `json:",omitempty"`
}

// Timeout returns the transaction's timeout in milliseconds. A timeout that does not fit into TimeoutMillis is stored
// in LabelTimeout, and TimeoutMillis then holds math.MaxInt32.
func (g *Global) Timeout() int64 {
	if g.TimeoutMillis < math.MaxInt32 {
		return int64(g.TimeoutMillis)
	}
	// With 43 bits, ParseInt saturates at 139 years, so a corrupt label cannot overflow a time.Duration.
	long, _ := strconv.ParseInt(g.Labels.Get(LabelTimeout), 10, 43)
	return max(long, math.MaxInt32)
}

// Deadline returns the time at which the transaction is rolled back if it is still undecided.
func (g *Global) Deadline() int64 { return g.BeganAt + g.Timeout() }

// Branch is one participant's part of a global transaction.
type Branch struct {
	ID         int64
	Type       protocol.BranchType
	Status     protocol.BranchStatus
	ResourceID string
	// ClientID identifies the client connection that registered the branch, as "applicationId:ip:port".
	ClientID string
	// LockKey lists the locked rows: "table:pk,pk;table2:pk". The branch holds
	// those locks while Locked is true.
	LockKey string
	Locked  bool
	// Shared is the length, in bytes, of the prefix of LockKey whose rows are locked in shared mode. It is 0 unless the
	// store supports shared locks (see [SharesLocks]).
	Shared int
	// Groups assigns rows after that prefix to named lock groups, within which they are shared. It is empty unless the
	// store supports lock groups (see [GroupsLocks]).
	Groups protocol.LockGroups `json:",omitempty"`
	// ApplicationData is the participant's own data, which it gets back in phase two. The coordinator treats it as
	// opaque, except for certain JSON keys that Seata or Qiao's extensions define.
	ApplicationData string
	RegisteredAt    int64
	// RequestKey is the idempotency key by which a repeated registration is recognized. It is empty for Java clients.
	RequestKey string
}

// State is the stored state of one global transaction, including its branches.
//
// A State is treated as immutable. Apply returns a new State, and never modifies the slices of the original. So a State
// can be shared without copying or locking.
type State struct {
	XID string
	// Revision is the number of Batches that have been applied. Zero means that the transaction does not exist.
	Revision uint64
	Global   Global
	// Branches are in the order of their registration.
	Branches []Branch
	// Outcome is the final status, and is set when the transaction has finished. A store then keeps only the XID and
	// the outcome.
	Outcome protocol.GlobalStatus
}

// Exists reports whether the transaction is known, either as unfinished or by its
// [Tombstone].
func (s *State) Exists() bool { return s.Revision > 0 || s.Finished() }

// Finished reports whether the transaction has ended, so that only its outcome is left.
func (s *State) Finished() bool { return s.Outcome != protocol.StatusUnKnown }

// Branch returns the branch with the id, or nil.
func (s *State) Branch(id int64) *Branch {
	for i := range s.Branches {
		if s.Branches[i].ID == id {
			return &s.Branches[i]
		}
	}
	return nil
}

// BranchChange updates the status, and optionally the data, of an existing branch.
type BranchChange struct {
	ID     int64
	Status protocol.BranchStatus
	// ApplicationData, if not nil, replaces the branch's application data.
	ApplicationData *string
}

// Batch is one state transition of one transaction, and the unit of writing to a [Store]. A store applies it atomically
// and durably, or not at all. Its parts take effect in the order of the fields below.
type Batch struct {
	XID string
	// Revision is the revision of the state from which the batch was computed, or 0 to begin a new transaction. If the
	// stored revision differs, the store refuses the batch with ErrMoved.
	Revision uint64
	// At is the time on the node that computed the batch, in milliseconds since the Unix epoch. Stores use the highest
	// At that they have seen as the clock for expiring tombstones.
	At int64
	// Global, when not nil, replaces the transaction's own record.
	Global *Global
	// Add lists the branches to register. A branch with Locked set also acquires its row locks.
	Add []Branch
	// Change alters branches that exist or were just added.
	Change []BranchChange
	// Unlock lists branches whose locks are released. The branches themselves remain.
	Unlock []int64
	// UnlockAll releases the locks of all branches.
	UnlockAll bool
	// Remove deletes branches and releases their locks.
	Remove []int64
	// Finish, if not nil, ends the transaction. Its record, branches and locks are deleted, and replaced by this
	// tombstone.
	Finish *Tombstone

	// Resume is used to copy a transaction from another store (see [Whole]). If it is nonzero, the batch must begin the
	// transaction, which gets this revision instead of 1.
	Resume uint64
	// Notes are small key-value records, such as audit records. They are written or
	// deleted atomically with the rest of the batch. A Batch without an XID concerns
	// no transaction, and contains only notes.
	Notes []Note

	// next is the precomputed state after the batch, or nil. See LeadsTo.
	next *State
	// computedFrom is the state from which the batch was computed, or nil. See ComputedFrom.
	computedFrom *State
}

// ComputedFrom records that b was computed from state s. It lets a store detect that its database has lost writes: see
// [Batch.Contradicts]. s must not be modified afterwards.
func (b *Batch) ComputedFrom(s *State) { b.computedFrom = s }

// Contradicts reports whether b was computed from a state that differs from s, although both have the same revision.
//
// That can happen after a database failover. The new primary may lack the last few Batches, and different Batches may
// then reach the same revision. Applying b could then end branches that b does not know of. It could also send
// phase-two requests without the data that was reported for those branches in the meantime.
func (b *Batch) Contradicts(s *State) bool {
	if b.computedFrom == nil || b.computedFrom.Revision != s.Revision {
		return false
	}
	if b.computedFrom.Global.Status != s.Global.Status {
		return true
	}
	sameBranch := func(x, y Branch) bool {
		return x.ID == y.ID && x.Status == y.Status && x.ApplicationData == y.ApplicationData
	}
	return !slices.EqualFunc(b.computedFrom.Branches, s.Branches, sameBranch)
}

// LeadsTo records the state that results from b, so that [State.After] need not compute it again. next must be the
// result of applying b to the state from which b was computed. Neither b nor next may be modified afterwards.
func (b *Batch) LeadsTo(next *State) { b.next = next }

// Then merges two Batches into a new Batch that has the effect of b followed by next. next must have been computed from
// the state after b. Neither argument is modified.
//
// If b has UnlockAll set, next must not add a branch, because the merged Batch would release the new branch's locks
// too.
func (b *Batch) Then(next *Batch) *Batch {
	merged := *b
	merged.next = nil
	merged.At = max(b.At, next.At)
	if next.Global != nil {
		merged.Global = next.Global
	}
	merged.Add = slices.Concat(b.Add, next.Add)
	merged.Change = slices.Concat(b.Change, next.Change)
	merged.Unlock = slices.Concat(b.Unlock, next.Unlock)
	merged.UnlockAll = b.UnlockAll || next.UnlockAll
	merged.Remove = slices.Concat(b.Remove, next.Remove)
	merged.Finish = next.Finish
	merged.Notes = slices.Concat(b.Notes, next.Notes)
	return &merged
}

// Parts splits b into the consecutive Batches that a log stores: first b without its notes, and then one Batch for each
// note. Nodes of the first release cannot read any other form.
//
// A note that was split from a transaction's Batch has a nonzero Revision. This tells the store to write the note only
// if the transaction's Batch was applied.
func (b *Batch) Parts() []*Batch {
	isSingleNote := b.XID == "" && len(b.Notes) == 1
	if len(b.Notes) == 0 || isSingleNote {
		return []*Batch{b}
	}
	var parts []*Batch
	noteRevision := uint64(0)
	if b.XID != "" {
		withoutNotes := *b
		withoutNotes.Notes = nil
		parts = append(parts, &withoutNotes)
		noteRevision = 1
	}
	for _, n := range b.Notes {
		parts = append(parts, &Batch{Revision: noteRevision, Notes: []Note{n}})
	}
	return parts
}

// Tombstone is the record that remains of a finished transaction. Until it expires, late or repeated requests can learn
// the outcome.
type Tombstone struct {
	Outcome protocol.GlobalStatus
	// ExpiresAt is in milliseconds since the Unix epoch.
	ExpiresAt int64
}

// ErrInvalidBatch is returned for a Batch that does not fit the transaction's state, for example because it changes an
// unknown branch. It indicates a bug in the code that built the Batch, and is never caused by a client's data. The
// Batch must not be retried.
var ErrInvalidBatch = errors.New("batch contradicts the state")

// Apply returns the state that results from applying b to s. It never modifies s. It returns ErrMoved if b was computed
// from another revision, and ErrInvalidBatch if b does not fit the state.
//
// Apply does not check for conflicts with other transactions' locks. The store must do that.
func (s State) Apply(b *Batch) (State, error) {
	next, err := s.apply(b)
	if err != nil {
		return s, err
	}
	return *next, nil
}

func (s *State) apply(b *Batch) (*State, error) {
	if s.Finished() || s.Revision != b.Revision {
		return nil, ErrMoved
	}
	if s.Revision > 0 && s.XID != b.XID {
		return nil, fmt.Errorf("%w: a batch of %s applied to %s", ErrInvalidBatch, b.XID, s.XID)
	}
	if s.Revision == 0 && b.Global == nil {
		return nil, fmt.Errorf("%w: %s: the first batch has no global record", ErrInvalidBatch, b.XID)
	}

	next := new(State)
	*next = *s
	next.XID = b.XID
	next.Revision++
	if b.Resume > 0 {
		if s.Revision > 0 {
			return nil, fmt.Errorf("%w: %s is there already and cannot be resumed", ErrInvalidBatch, b.XID)
		}
		next.Revision = b.Resume
	}
	if b.Global != nil {
		next.Global = *b.Global
	}
	if b.Finish != nil {
		next.Outcome = b.Finish.Outcome
		next.Branches = nil
		if next.Outcome == protocol.StatusUnKnown {
			return nil, fmt.Errorf("%w: %s: finished without an outcome", ErrInvalidBatch, b.XID)
		}
		return next, nil
	}
	branches, err := b.branchesAfter(s.Branches)
	if err != nil {
		return nil, err
	}
	next.Branches = branches
	return next, nil
}

// After is like Apply, but returns a pointer that the caller may keep. The result must not be modified.
//
// If [Batch.LeadsTo] has recorded the result, After returns it without computing it again. That is valid because a
// transaction has only one state at each revision.
func (s *State) After(b *Batch) (*State, error) {
	if b.next == nil || s.Finished() {
		return s.apply(b)
	}
	sameTransaction := s.Revision == 0 || s.XID == b.XID
	if sameTransaction && s.Revision == b.Revision {
		return b.next, nil
	}
	return s.apply(b)
}

// branchesAfter returns the list of branches after b. It never modifies old.
func (b *Batch) branchesAfter(old []Branch) ([]Branch, error) {
	onlyRemoves := len(b.Add)+len(b.Change)+len(b.Unlock) == 0 && !b.UnlockAll
	if onlyRemoves {
		if rest, ok := trimBranches(old, b.Remove); ok {
			return rest, nil
		}
	}

	branches := make([]Branch, 0, len(old)+len(b.Add))
	branches = append(branches, old...)
	branches = append(branches, b.Add...)
	find := func(id int64) (int, error) {
		i := slices.IndexFunc(branches, func(x Branch) bool { return x.ID == id })
		if i < 0 {
			return 0, fmt.Errorf("%w: %s has no branch %d", ErrInvalidBatch, b.XID, id)
		}
		return i, nil
	}

	// The id of an added branch must not occur earlier in the list.
	for i := len(old); i < len(branches); i++ {
		if first, _ := find(branches[i].ID); first != i {
			return nil, fmt.Errorf("%w: %s has branch %d already", ErrInvalidBatch, b.XID, branches[i].ID)
		}
	}

	for _, c := range b.Change {
		i, err := find(c.ID)
		if err != nil {
			return nil, err
		}
		branches[i].Status = c.Status
		if c.ApplicationData != nil {
			branches[i].ApplicationData = *c.ApplicationData
		}
	}
	for _, id := range b.Unlock {
		i, err := find(id)
		if err != nil {
			return nil, err
		}
		branches[i].Locked = false
	}
	if b.UnlockAll {
		for i := range branches {
			branches[i].Locked = false
		}
	}
	for _, id := range b.Remove {
		i, err := find(id)
		if err != nil {
			return nil, err
		}
		branches = slices.Delete(branches, i, i+1)
	}
	if len(branches) == 0 {
		return nil, nil
	}
	return branches, nil
}

// trimBranches is the fast path for removing branches, which reslices instead of copying. It reports whether it
// succeeded. Each removed branch must be first or last in the list, as is usual in phase two, and at least one branch
// must remain.
func trimBranches(branches []Branch, ids []int64) ([]Branch, bool) {
	for _, id := range ids {
		last := len(branches) - 1
		switch {
		case last > 0 && branches[0].ID == id:
			branches = branches[1:]
		case last > 0 && branches[last].ID == id:
			branches = branches[:last:last]
		default:
			return nil, false
		}
	}
	return branches, true
}
