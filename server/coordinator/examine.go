package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// Inquirer is a Dispatcher that can ask clients what they are doing for a transaction.
type Inquirer interface {
	// Inquire blocks, for a few seconds at most. Without any client the report is empty.
	Inquire(q ext.Inquiry, clientID string) ext.Report
}

// Examine finds out for advice.Advise whether a call for the transaction is in flight, and where a saga stands.
func (c *Coordinator) Examine(ctx context.Context, s *storage.State) ext.Report {
	b := txn.Blocking(s)
	switch {
	case b == nil:
		return ext.Report{}
	case txn.Parked(s):
		c.awaitLane(ctx, s.XID)
		return c.examineParked(ctx, s, b)
	case b.Type == protocol.TypeSaga:
		return c.inquire(s, b)
	}
	return ext.Report{}
}

// examineParked follows the path of a phase-two request, so that none can slip between the checks. No new one starts
// while the transaction is parked.
func (c *Coordinator) examineParked(ctx context.Context, s *storage.State, b *storage.Branch) (r ext.Report) {
	if c.awaitsAnswers(s.XID) || c.othersMayAwaitAnswers(ctx, s) {
		return ext.Report{Busy: true}
	}
	if b.Type != protocol.TypeAT && b.Type != protocol.TypeXA { // there the database lets only one end the branch
		r = c.inquire(s, b)
	}
	if now, err := c.cfg.Store.Load(ctx, s.XID); err != nil || now.Revision != s.Revision {
		r.Busy = true
	}
	return r
}

func (c *Coordinator) inquire(s *storage.State, b *storage.Branch) ext.Report {
	clients, ok := c.cfg.Dispatcher.(Inquirer)
	if !ok {
		return ext.Report{Error: "this server cannot ask its clients"}
	}
	resource, client, _ := txn.Receiver(s, b)
	return clients.Inquire(ext.Inquiry{XID: s.XID, Resource: resource, Type: b.Type}, client)
}

// mayBeWaitingSaga reports whether the answer to a commit could be that of a saga that has been continued and now waits,
// perhaps for months. The protocol has no status for that: an engine answers late, or as it does after a failure.
func mayBeWaitingSaga(o *txn.Order, s protocol.BranchStatus) bool {
	return o.Type == protocol.TypeSaga && o.BranchID == protocol.WholeSaga &&
		(s == protocol.BranchUnknown || s == protocol.BranchPhaseTwoCommitFailedRetryable)
}

const (
	// maxInquiries caps the rounds' inquiries under way, because each reads a saga's log in every process.
	maxInquiries = 8
	// inquiryQueueTime is how long a round waits for its turn to inquire. Then it counts as failed.
	inquiryQueueTime = 5 * time.Second
)

// checkWaiting asks a saga's application whether the saga only waits or gets on with its steps, and adds that to its answer.
func (c *Coordinator) checkWaiting(clients Inquirer, o *txn.Order, a txn.Answer) txn.Answer {
	select {
	case c.inquiries <- struct{}{}:
		report := clients.Inquire(ext.Inquiry{XID: o.XID, Resource: o.ResourceID, Type: o.Type}, o.ClientID)
		a.SagaWaits = report.Awaits != "" || report.Advances
		<-c.inquiries
	case <-time.After(inquiryQueueTime):
	case <-c.closing:
	}
	return a
}

// countRound counts the rounds of a transaction whose answers its lane has not handled.
func (c *Coordinator) countRound(x string, delta int) {
	s := c.shard(x)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rounds == nil {
		s.rounds = map[string]int{}
	}
	if s.rounds[x] += delta; s.rounds[x] == 0 {
		delete(s.rounds, x)
	}
}

// laneWait bounds awaitLane, since a lane may be waiting for the store.
const laneWait = time.Second

// awaitLane waits for the lane of a transaction to stop running. A lane replies before it stops, so a caller that
// examines the transaction right after a reply would take the rest of that run for a call in flight.
func (c *Coordinator) awaitLane(ctx context.Context, x string) {
	stopped := c.shard(x).whenStopped(x)
	if stopped == nil {
		return
	}
	select {
	case <-stopped:
	case <-ctx.Done():
	case <-time.After(laneWait):
	}
}

func (c *Coordinator) awaitsAnswers(x string) bool {
	s := c.shard(x)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rounds[x] > 0 || s.lanes[x] != nil && s.lanes[x].running
}

// othersMayAwaitAnswers reports whether another node of a shared store may be in a round that began before the stop.
func (c *Coordinator) othersMayAwaitAnswers(ctx context.Context, s *storage.State) bool {
	shared, isShared := c.cfg.Store.(storage.Shared)
	notes, hasNotes := c.cfg.Store.(audit.Store)
	if c.cfg.Leads || !isShared || !hasNotes || len(shared.Nodes()) < 2 {
		return false
	}
	records, err := audit.List(ctx, notes, s.XID)
	return err != nil || slices.ContainsFunc(records, func(r operator.Record) bool {
		return r.Kind == operator.Stop && c.nowMillis()-r.At.UnixMilli() < c.cfg.Current.Load().AnswerMillis
	})
}
