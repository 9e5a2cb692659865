package sim

import (
	"fmt"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
)

// compensable simulates a resource manager in Seata's saga annotation mode. The call
// itself moves the money, and a rollback moves it back. A commit sends it no
// request. Its fence table records the state of each branch, so that a call runs at
// most once, and never after its rollback.
type compensable struct {
	process
	total int64
	fence map[int64]fenceState
	// moved maps a branch ID to the amount that its call has moved, until the call is compensated.
	moved    map[int64]int64
	requests int
}

func newCompensable(w *world, index int) *compensable {
	return &compensable{
		process: newProcess(w, fmt.Sprintf("booking%d", index)), total: initialBalance,
		fence: make(map[int64]fenceState), moved: make(map[int64]int64),
	}
}

// work implements participant. It registers a branch, and then runs the call that
// changes the balance by delta.
func (c *compensable) work(in scope, _ int, delta int64, done func(bool)) {
	m := &protocol.BranchRegister{XID: in.xid, Type: protocol.TypeSagaAnnotation, ResourceID: c.name, ApplicationData: "{}"}
	key := ""
	// Only Qiao's SDK sends an idempotency key. Its suffix, the mark, identifies the
	// run of the request handler.
	if in.qiao {
		c.requests++
		key = fmt.Sprintf("%s-%d", c.name, c.requests) + in.mark
	}
	c.register(m, key, func(r *protocol.BranchRegisterResult) {
		if r == nil || r.Code != protocol.ResultSuccess {
			done(false)
			return
		}
		c.w.after(c.w.latency(), c.unlessCrashed(func() { done(c.call(r.BranchID, delta)) }))
	})
}

// call runs the application's call, and reports whether it has moved the money. It fails if the branch already has a
// fence record, and sometimes at random.
func (c *compensable) call(branchID, delta int64) bool {
	if c.fence[branchID] != 0 || c.w.chance(0.05) {
		return false
	}
	c.fence[branchID] = fenceTried
	c.moved[branchID] = delta
	c.total += delta
	return true
}

func (c *compensable) handlePhaseTwo(m protocol.Message) protocol.Message {
	o, decided := orderOf(m)
	if decided == commit {
		c.w.violate("orders", "%s: branch %d of %s is ordered to commit, which nothing is left to do for", o.XID, o.BranchID, c.name)
	}
	if c.w.injectFault(invalidResponse, c.w.plan.Nonsense) {
		return c.randomInvalidResponse(o, decided)
	}
	switch c.fence[o.BranchID] {
	case 0: // The call has not run, and must not run later.
		c.fence[o.BranchID] = fenceSuspended
	case fenceTried:
		c.total -= c.moved[o.BranchID]
		delete(c.moved, o.BranchID)
		c.fence[o.BranchID] = fenceCancelled
	}
	c.end(o, decided)
	return phaseTwoResponse(o, decided, successStatus(decided), "")
}

// balance implements participant. It excludes the calls of transactions that wait for an operator.
func (c *compensable) balance() int64 {
	sum := c.total
	for id, delta := range c.moved {
		if c.w.checker.waitsForOperator(id) {
			sum -= delta
		}
	}
	return sum
}

// callIsInEffect reports whether the branch's call has run and has not been compensated.
func (c *compensable) callIsInEffect(branchID int64) bool { return c.fence[branchID] == fenceTried }

func (c *compensable) unfinished() []string {
	var left []string
	for _, id := range slices.Sorted(maps.Keys(c.moved)) {
		r := c.w.checker.records[c.w.checker.ids[id]]
		if r != nil && r.decision == rollback && !c.w.checker.waitsForOperator(id) {
			left = append(left, fmt.Sprintf("%s: the call of branch %d", c.name, id))
		}
	}
	return left
}
