package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// branchTimeout is how long phase one of an XA branch may take. notFoundGrace is how long a coordinator waits for a
// branch that the database does not know to appear. It must exceed branchTimeout even if the coordinator's clock is
// off.
const (
	branchTimeout = 2 * time.Second
	notFoundGrace = 15 * time.Second
)

// xaDatabase simulates a resource manager in XA mode. Prepared branches survive a crash, and all other open branches
// are lost.
type xaDatabase struct {
	process
	rows     []int64
	branches map[int64]*xaBranch
	// locked maps a row to the branch that has locked it, until that branch ends.
	locked   map[int]*xaBranch
	requests int
}

// xaBranch is a branch that was started.
type xaBranch struct {
	row   int
	delta int64
	state xaState
}

type xaState uint8

const (
	xaActive xaState = iota
	xaPrepared
	xaCommitted
	xaRolledBack
)

func newXADatabase(w *world, index int) *xaDatabase {
	d := &xaDatabase{
		process:  newProcess(w, fmt.Sprintf("jdbc:postgresql://xa%d:5432/bank", index)),
		branches: make(map[int64]*xaBranch), locked: make(map[int]*xaBranch),
	}
	for range w.plan.Rows {
		d.rows = append(d.rows, initialBalance)
	}
	return d
}

// crash ends the database sessions, which rolls back the branches that are not prepared.
func (d *xaDatabase) crash() {
	d.process.crash()
	for _, id := range slices.Sorted(maps.Keys(d.branches)) {
		if b := d.branches[id]; b.state == xaActive {
			d.finish(b, xaRolledBack)
		}
	}
}

func (d *xaDatabase) finish(b *xaBranch, s xaState) {
	b.state = s
	if d.locked[b.row] == b {
		delete(d.locked, b.row)
	}
}

// work implements participant. It registers a branch, locks the row, and prepares
// the branch.
func (d *xaDatabase) work(in scope, row int, delta int64, done func(bool)) {
	m := &protocol.BranchRegister{XID: in.xid, Type: protocol.TypeXA, ResourceID: d.name}
	key := ""
	if in.qiao { // Only Qiao's SDK sends an idempotency key, and the generation, which counts the process's crashes.
		d.requests++
		key = fmt.Sprintf("%s-%d", d.name, d.requests) + in.mark
		m.ApplicationData = fmt.Sprint(d.generation) // This identifies the sessions of this generation of the process.
	}
	began := d.w.now
	d.register(m, key, func(r *protocol.BranchRegisterResult) {
		if r == nil || r.Code != protocol.ResultSuccess {
			done(false)
			return
		}
		fail := func() {
			d.reportFailed(m, r.BranchID)
			done(false)
		}
		row := row % len(d.rows)
		if d.branches[r.BranchID] != nil || d.locked[row] != nil || d.w.now > began+branchTimeout {
			fail() // A rollback came first, another branch has locked the row, or the time is up.
			return
		}
		b := &xaBranch{row: row, delta: delta}
		d.branches[r.BranchID] = b
		d.locked[row] = b
		d.w.after(d.w.latency(), d.unlessCrashed(func() {
			switch {
			case b.state == xaRolledBack: // rolled back by phase two
				done(false)
			case d.w.now > began+branchTimeout || d.w.chance(0.05):
				d.finish(b, xaRolledBack)
				fail()
			default:
				b.state = xaPrepared
				d.w.logf("%s: branch %d is prepared", d.name, r.BranchID)
				done(true)
			}
		}))
	})
}

func (d *xaDatabase) handlePhaseTwo(m protocol.Message) protocol.Message {
	o, decided := orderOf(m)
	if d.w.injectFault(invalidResponse, d.w.plan.Nonsense) {
		return d.randomInvalidResponse(o, decided)
	}
	b := d.branches[o.BranchID]
	switch {
	case decided == commit && b != nil && b.state == xaPrepared:
		d.rows[b.row] += b.delta
		d.finish(b, xaCommitted)
	case decided == commit && b != nil && b.state == xaCommitted: // The request is a duplicate.
	case decided == commit:
		return phaseTwoResponse(o, decided, protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable, "XAER_NOTA")
	case b != nil && b.state == xaCommitted:
		return phaseTwoResponse(o, decided, retryableStatus(decided), "the branch is committed")
	case b != nil:
		d.finish(b, xaRolledBack)
	default:
		// The branch is unknown. Record it as rolled back, so that its phase one can no longer start. The sessions of
		// an earlier generation are gone, but a client that has not recorded its generation in the branch cannot be
		// sure of that, and responds with XAER_NOTA.
		d.branches[o.BranchID] = &xaBranch{state: xaRolledBack, row: -1}
		if o.ApplicationData == "" {
			return phaseTwoResponse(o, decided, protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable, "XAER_NOTA")
		}
	}
	d.end(o, decided)
	return phaseTwoResponse(o, decided, successStatus(decided), "")
}

// outcome implements participant. It includes the database's own rollbacks: a branch that does not exist counts as
// rolled back.
func (d *xaDatabase) outcome(branchID int64) decision {
	b := d.branches[branchID]
	switch {
	case b == nil || b.state == xaRolledBack:
		return rollback
	case b.state == xaCommitted:
		return commit
	}
	return undecided
}

func (d *xaDatabase) balance() (sum int64) {
	for _, v := range d.rows {
		sum += v
	}
	return sum
}

func (d *xaDatabase) unfinished() (left []string) {
	for _, id := range slices.Sorted(maps.Keys(d.branches)) {
		if s := d.branches[id].state; (s == xaActive || s == xaPrepared) && !d.w.checker.waitsForOperator(id) {
			left = append(left, fmt.Sprintf("%s: branch %d is in doubt", d.name, id))
		}
	}
	return left
}
