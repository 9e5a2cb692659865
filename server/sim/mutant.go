package sim

import (
	"context"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Mutant is a defect that is injected at one of the coordinator's interfaces, to
// show that the simulator's checks detect it. Production code knows nothing of
// mutants. Most mutants alter a Batch, one atomic change of a transaction, on its
// way to the store.
type Mutant uint8

// The mutants.
const (
	NoMutant Mutant = iota
	// NoRevision makes the store accept a Batch that was computed from an outdated revision.
	NoRevision
	// NoLockCheck makes the store grant every row lock, even if it is held.
	NoLockCheck
	// EffectsBeforePersist makes the store acknowledge a Batch before it is durable.
	EffectsBeforePersist
	// MovedSwallowed makes the store report success instead of storage.ErrMoved, the
	// error for an outdated revision.
	MovedSwallowed
	// IDsReused makes the store forget which IDs have been used.
	IDsReused
	// LocksKept makes a commit decision keep its locks.
	LocksKept
	// LocksDropped makes a rollback decision release all locks at once.
	LocksDropped
	// BranchesDropped makes a Batch lose the branch that it adds.
	BranchesDropped
	// NeverDue clears the due time of every transaction, so there are no timeouts or retries.
	NeverDue
	// RequestKeysIgnored keeps the coordinator from recognizing a repeated registration.
	RequestKeysIgnored
	// OrdersForged reports success for a phase-two request without delivering it.
	OrdersForged
	// OrdersSwapped sends a commit request in place of a rollback request.
	OrdersSwapped
	// TrueStatusToJava responds to a commit with the real status, which a Java client may mistake for success.
	TrueStatusToJava
	// OutcomesForgotten makes a finished transaction look as if it had never existed.
	OutcomesForgotten
	// EvidenceDropped removes the reason from a transaction that waits for an operator.
	EvidenceDropped
	// DirtyRetried retries a transaction that should wait for an operator.
	DirtyRetried
	// NoFence makes the store accept the writes of a deposed node.
	NoFence
	// NoLease lets an active node answer after its lease has ended.
	NoLease
)

// brokenStore wraps a store and adds a mutant's defect.
type brokenStore struct {
	storage.Store
	w      *world
	mutant Mutant
}

func (s *brokenStore) Apply(ctx context.Context, b *storage.Batch) error {
	b = s.mutate(b)
	err := s.Store.Apply(ctx, b)
	if !errors.Is(err, storage.ErrMoved) {
		return err
	}
	switch s.mutant {
	case NoRevision:
		now, _ := s.Load(ctx, b.XID)
		forced := *b
		forced.Revision = now.Revision
		return s.Store.Apply(ctx, &forced)
	case MovedSwallowed:
		return nil
	}
	return err
}

// mutate returns a copy of b with the mutant's defect applied.
func (s *brokenStore) mutate(b *storage.Batch) *storage.Batch {
	c := *b
	c.LeadsTo(nil) // Drop the cached result of the original Batch. It is stale, and would reveal every mutant trivially.
	switch s.mutant {
	case NoLockCheck:
		c.Add = slices.Clone(b.Add)
		for i := range c.Add {
			c.Add[i].Locked = false
		}
	case LocksKept:
		c.UnlockAll = false
	case LocksDropped:
		if b.Global != nil && decisionOf(b.Global.Status) == rollback {
			c.UnlockAll = true
		}
	case BranchesDropped:
		if b.Global == nil {
			c.Add = nil
		}
	case EvidenceDropped, DirtyRetried:
		if b.Global != nil && b.Global.Evidence != "" && b.Global.DueAt == 0 { // The transaction waits for an operator.
			g := *b.Global
			g.Evidence = ""
			if s.mutant == DirtyRetried {
				g.Status = protocol.StatusRollbackRetrying
				g.DueAt = b.At + 1000
			}
			c.Global = &g
		}
	case NeverDue:
		if b.Global != nil {
			g := *b.Global
			g.DueAt = 0
			c.Global = &g
		}
	}
	return &c
}

// Load implements storage.Store.
func (s *brokenStore) Load(ctx context.Context, xid string) (storage.State, error) {
	state, err := s.Store.Load(ctx, xid)
	if s.mutant == OutcomesForgotten && state.Finished() {
		return storage.State{}, err
	}
	return state, err
}

// LastID implements storage.Store.
func (s *brokenStore) LastID(ctx context.Context) (int64, error) {
	if s.mutant == IDsReused {
		return 0, nil
	}
	return s.Store.LastID(ctx)
}

// earlyAckStore acknowledges a Batch before it is durable.
type earlyAckStore struct {
	storage.Store
	n *node
}

func (s *earlyAckStore) Submit(b *storage.Batch, done func(error)) error {
	if err := s.Store.Submit(b, func(error) {}); err != nil {
		return err
	}
	s.n.spawn(func() { done(nil) })
	return nil
}

// mutateHead returns a request's head map with the mutant's defect applied.
func (m Mutant) mutateHead(r request) ext.Head {
	if _, registers := r.message.(*protocol.BranchRegister); registers && m == RequestKeysIgnored {
		e := ext.ParseRegister(r.head)
		e.RequestKey = ""
		return e.Head()
	}
	return r.head
}

// mutateResponse returns a response to a client with the mutant's defect applied.
func (m Mutant) mutateResponse(a protocol.Message, head map[string]string) protocol.Message {
	c, ok := a.(*protocol.GlobalCommitResult)
	if m != TrueStatusToJava || !ok || head == nil {
		return a
	}
	outcome, _ := ext.ParseOutcome(head)
	return &protocol.GlobalCommitResult{TxResult: c.TxResult, Status: outcome.Status}
}

// mutateOrder returns a phase-two request with the mutant's defect applied. If forged is not nil, it is the response, and the
// request must not be delivered.
func (m Mutant) mutateOrder(o protocol.Message) (order, forged protocol.Message) {
	body, decided := orderOf(o)
	switch {
	case m == OrdersForged:
		return o, phaseTwoResponse(body, decided, successStatus(decided), "")
	case m == OrdersSwapped && decided == rollback:
		return &protocol.BranchCommit{BranchOrder: body}, nil
	}
	return o, nil
}
