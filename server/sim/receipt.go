package sim

import (
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file simulates and checks receipts (invariant I15). A call that is repeated
// or abandoned can leave a branch that the transaction's initiator knows nothing of,
// an orphan. To detect orphans, each run of a handler (a scope) marks its branches
// with its ID and its call path, such as "a.1.". Replies list the scopes that did
// work, and the initiator sends the combined list, the receipt, with its commit.
//
// A receipt accounts for work in three ways. Scopes lists a scope by its ID. Folded
// is a count and checksum of further scopes, to keep a receipt short. Unverified
// lists the paths of calls that succeeded without returning a receipt, and all work
// below such a path is accepted.

// scope describes one run of a service's handler within a global transaction.
type scope struct {
	xid string
	// qiao is true if the service uses Qiao's SDK.
	qiao bool
	// mark is the suffix of the request keys of the scope's branches. It is empty unless the initiator collects
	// receipts.
	mark string
}

// initiatorView holds an initiator's view of its transaction. Its receipt lists the work that the initiator knows of, and
// is sent with the commit. A checked commit must be rolled back if the transaction has any other work, called an
// orphan.
type initiatorView struct {
	checked bool
	receipt ext.Receipt
	// accepted lists the scopes whose success the initiator has heard of. The simulator's checks rely on this list, not
	// on the receipt.
	accepted []uint64
	// orphaned is true if the transaction had an orphan branch when the deciding Batch began.
	orphaned bool
}

func (t *transaction) startReceipt() {
	_, id, _ := xid.Parse(t.xid) // The XID comes from a coordinator, so it is valid.
	t.view = &initiatorView{checked: t.w.rng.IntN(4) > 0, receipt: ext.Receipt{Transaction: id}}
	t.w.checker.clientViewOf(t.xid).initiator = t.view
}

// workWithReceipt calls a service like work, and collects its receipt. It injects the mistakes of proxies and
// applications that leave orphan branches.
func (t *transaction) workWithReceipt(s step, finish func(ok bool)) {
	w := t.w
	view := t.view
	path := w.newName() + "."

	// run calls a handler. The initiator learns of its work only if the reply is passed to accept.
	run := func(s step, path string, replied func(id uint64, ok bool)) {
		id := w.rng.Uint64()
		t.invoke(s, ext.Mark{Scope: id, Path: path}.String(), func(ok bool) { replied(id, ok) })
	}
	ignore := func(uint64, bool) {}
	accept := func(id uint64, ok bool) {
		if ok {
			view.accepted = append(view.accepted, id)
			if w.rng.IntN(8) == 0 {
				view.receipt.Folded.Add(id)
			} else {
				view.receipt.Scopes = append(view.receipt.Scopes, ext.Work{Scope: id, Branches: 1})
			}
		}
		finish(ok)
	}

	soon := w.between(0, time.Second) >> w.rng.IntN(8) // The shift makes short delays more likely.
	switch n := w.rng.IntN(20); {
	case n < 2: // An intermediate service forwards the call's header, but drops the receipt.
		run(s, path+"1.", func(id uint64, ok bool) {
			if ok {
				view.accepted = append(view.accepted, id)
				view.receipt.Unverified = append(view.receipt.Unverified, path)
			}
			finish(ok)
		})
	case n == 2: // a successful reply is lost, and the call is repeated
		lost := s
		if !view.checked {
			// This orphan will commit. It must move no money, so that the balance check can still find other defects.
			lost.delta = 0
		}
		run(lost, path, func(_ uint64, ok bool) {
			if ok {
				run(s, path, accept)
			} else {
				finish(false)
			}
		})
	case !view.checked: // The remaining mistakes are injected only if the commit is checked.
		run(s, path, accept)
	case n == 3: // a proxy repeats a call that is still running
		run(s, path, ignore)
		w.after(soon, func() { run(s, path, accept) })
	case n == 4: // the caller gives up, and falls back on another service
		run(s, path, ignore)
		w.after(soon, func() { run(t.randomStep(s.delta), w.newName()+".", accept) })
	case n == 5: // the handler writes after its reply
		run(s, path, func(id uint64, ok bool) {
			w.after(soon, func() { run(t.randomStep(s.delta), path, ignore) })
			accept(id, ok)
		})
	default: // the caller falls back only after an error
		run(s, path, func(id uint64, ok bool) {
			if ok {
				accept(id, ok)
			} else {
				run(t.randomStep(s.delta), w.newName()+".", accept)
			}
		})
	}
}

// checkReceipt checks I15 for the Batch that decides a transaction with receipts.
func (t *checker) checkReceipt(r *record, b *storage.Batch, before *storage.State) {
	view := r.initiator
	checkedCommit := view.checked && decisionOf(txn.Status(&r.state)) == commit
	missing := slices.Clone(view.accepted)
	for _, branch := range slices.Concat(before.Branches, b.Add) {
		mark, marked := ext.ParseMark(branch.RequestKey)
		switch {
		case !marked: // The branch belongs to no scope.
		case slices.Contains(view.accepted, mark.Scope):
			missing = slices.DeleteFunc(missing, func(id uint64) bool { return id == mark.Scope })
		case branch.Status != protocol.BranchPhaseOneFailed:
			view.orphaned = true
			// Use the status after this Batch, which may itself contain the branch's failure report, before or after
			// the commit. A failed try has no work to commit either, because the commit cancels it.
			latest := r.branches[branch.ID]
			if checkedCommit && latest.Status != protocol.BranchPhaseOneFailed && !ext.IsCancelOnly(latest.ApplicationData) {
				t.w.violate("I15", "%s: committed with branch %d, which its initiator does not know of", b.XID, branch.ID)
			}
		case checkedCommit:
			t.w.reach("a checked commit ignores a failed branch")
		}
	}
	if checkedCommit && len(missing) > 0 {
		t.w.violate("I15", "%s: committed without the work of the scopes %d", b.XID, missing)
	}
	if checkedCommit && len(view.receipt.Unverified) > 0 && view.receipt.Folded.Count > 0 {
		t.w.reach("a checked commit has unverified and folded calls")
	}
	if view.checked && view.orphaned && r.asked[commit] {
		r.asked[rollback] = true // Only an orphan justifies rolling back a requested commit. The checker reports any other such rollback.
	}
}

// checkReceiptVerdict checks the coordinator's verdict on whether a commit's receipt matches the branches.
func (t *checker) checkReceiptVerdict(x string, v ext.Verdict) {
	k := t.clientViewOf(x).initiator
	switch {
	case !v.Compared:
		t.w.violate("I15", "%s: its commit was not compared", x)
	case v.Mismatch == "": // The receipt matches.
	case !k.orphaned || v.Kind != ext.HazardOrphan:
		t.w.violate("I15", "%s: false mismatch: %+v", x, v)
	case k.checked != t.records[x].everDurable[rollback]: // A mismatch must roll back a checked transaction, and no other.
		t.w.violate("I15", "%s: checked is %t, and a mismatch has led to %s", x, k.checked, t.records[x].decision)
	default:
		t.w.reach("a mismatch ends in a " + t.records[x].decision.String())
	}
}
