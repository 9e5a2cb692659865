package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// operators simulates people who perform random actions on transactions, in a third of the worlds. They have their own
// random source, so that they do not change the course of the worlds in which they are inactive.
type operators struct {
	w    *world
	dice *rand.Rand
	// interval is the mean time between their actions; 0 means never.
	every time.Duration
}

func newOperators(w *world, seed uint64) *operators {
	o := &operators{w: w, dice: rand.New(rand.NewPCG(seed, 0x09e7))}
	if o.dice.IntN(3) == 0 {
		o.every = 300 * time.Millisecond
	}
	return o
}

var kinds = []operator.Kind{operator.Retry, operator.Stop, operator.Resume, operator.Rollback, operator.Resolve, operator.Resolve}

// act performs a random action on a random open transaction, whether or not the action is appropriate.
func (o *operators) act() {
	live := slices.DeleteFunc(o.w.truth.sorted(), func(r *record) bool { return r.state.Finished() })
	if len(live) == 0 {
		return
	}
	r := live[o.dice.IntN(len(live))]
	a := operator.Action{Kind: kinds[o.dice.IntN(len(kinds))]}
	if o.dice.IntN(2) == 0 {
		a.Revision = txn.Version(&r.state)
	}
	if a.Kind == operator.Resolve {
		if len(r.state.Branches) == 0 {
			return
		}
		b := &r.state.Branches[o.dice.IntN(len(r.state.Branches))]
		if !o.putRight(r, b) {
			return
		}
		a.Branch = b.ID
	}
	o.ask(r.state.XID, a)
}

// ask submits an action to a random node whose coordinator is running.
func (o *operators) ask(x string, a operator.Action) {
	up := slices.DeleteFunc(slices.Clone(o.w.nodes), func(n *node) bool { return !n.up || n.isSuspended() })
	if len(up) == 0 {
		return
	}
	n := up[o.dice.IntN(len(up))]
	o.w.logf("somebody asks node %d for %s of %s, branch %d", n.index, a.Kind, x, a.Branch)
	a.Reason = "it hangs"
	n.coordinator.Act(x, a, "here", func(err error) {
		if n.lastAnswers == nil {
			o.w.logf("%s of %s: %v", a.Kind, x, err)
		}
	})
}

// putRight carries out the decision for a branch by hand, and reports whether it succeeded. It makes only repairs that
// are safe although the service may act too. Rows that a foreign write has changed are kept as they are. The data and
// fence of a TCC or compensable service are corrected only while that service is down.
func (o *operators) putRight(r *record, b *storage.Branch) bool {
	if r.decision == undecided || r.saga() {
		return false
	}
	switch p := o.w.participant(b.ResourceID).(type) {
	case *database:
		if r.decision == rollback {
			return p.keep(b.ID)
		}
		return o.finish(r, b, p)
	case *tccAction:
		return !p.up && o.finish(r, b, p)
	case *compensable:
		return !p.up && o.finish(r, b, p)
	}
	return false
}

// finish applies the decision directly at a participant, and reports whether it took effect.
func (o *operators) finish(r *record, b *storage.Branch, p participant) bool {
	order := protocol.BranchOrder{XID: r.state.XID, BranchID: b.ID, Type: b.Type, ResourceID: b.ResourceID}
	if r.decision == commit {
		p.obey(&protocol.BranchCommit{BranchOrder: order})
	} else {
		p.obey(&protocol.BranchRollback{BranchOrder: order})
	}
	return p.outcome(b.ID) == r.decision
}

// keep deletes the undo record of a branch whose row has had a foreign write, and so accepts the row as it is. It
// returns false for any other branch.
func (d *database) keep(branchID int64) bool {
	u, there := d.undo[branchID]
	if !there || !d.dirty[branchID] {
		return false
	}
	delete(d.undo, branchID)
	d.foreign += u.after - u.before
	return true
}

// resume resumes the retries of all transactions that an operator has stopped, and reports whether there were any.
func (o *operators) resume() (any bool) {
	for _, r := range o.w.truth.sorted() {
		if txn.IsStopped(&r.state) && !r.state.Finished() {
			any = true
			o.ask(r.state.XID, operator.Action{Kind: operator.Resume})
		}
	}
	return any
}

// Serves implements coordinator.Reacher.
func (d *dispatcher) Serves(resourceID, _ string, _ txn.Reach) bool {
	p := d.n.w.participant(resourceID)
	return p != nil && p.running()
}
