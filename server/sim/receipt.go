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

// scope is one run of a service's handler.
type scope struct {
	xid string
	// qiao: the service uses our SDK.
	qiao bool
	// mark ends its request keys. It is empty unless the initiator takes receipts.
	mark string
}

// knowledge is what an initiator that takes receipts knows of its transaction.
type knowledge struct {
	checked bool
	receipt ext.Receipt
	// accepted are the scopes whose success it has heard of. The checks use these, and not the receipt.
	accepted []uint64
	// orphaned: there was other work when the deciding Batch began.
	orphaned bool
}

func (t *transaction) takeReceipts() {
	_, id, _ := xid.Parse(t.xid) // a coordinator has made it
	t.knows = &knowledge{checked: t.w.rng.IntN(4) > 0, receipt: ext.Receipt{Transaction: id}}
	t.w.truth.about(t.xid).knows = t.knows
}

// workWithReceipt is work, with the mistakes of proxies and applications that leave orphans.
func (t *transaction) workWithReceipt(s step, finish func(ok bool)) {
	w, k, path := t.w, t.knows, t.w.newName()+"."
	// run calls a handler whose reply does not count unless it is passed to accept.
	run := func(s step, path string, replied func(id uint64, ok bool)) {
		id := w.rng.Uint64()
		t.invoke(s, ext.Mark{Scope: id, Path: path}.String(), func(ok bool) { replied(id, ok) })
	}
	ignore := func(uint64, bool) {}
	accept := func(id uint64, ok bool) {
		if ok {
			k.accepted = append(k.accepted, id)
			if w.rng.IntN(8) == 0 {
				k.receipt.Folded.Add(id)
			} else {
				k.receipt.Scopes = append(k.receipt.Scopes, ext.Work{Scope: id, Branches: 1})
			}
		}
		finish(ok)
	}
	soon := w.between(0, time.Second) >> w.rng.IntN(8)
	switch n := w.rng.IntN(20); {
	case n < 2: // a service in the middle forwards the call's header, and drops the receipt
		run(s, path+"1.", func(id uint64, ok bool) {
			if ok {
				k.accepted, k.receipt.Unverified = append(k.accepted, id), append(k.receipt.Unverified, path)
			}
			finish(ok)
		})
	case n == 2: // a successful reply is lost, and the call is repeated
		lost := s
		if !k.checked { // this orphan commits, and the books must still show other defects
			lost.delta = 0
		}
		run(lost, path, func(_ uint64, ok bool) {
			if ok {
				run(s, path, accept)
			} else {
				finish(false)
			}
		})
	case !k.checked:
		run(s, path, accept)
	case n == 3: // a proxy repeats a call that is still running
		run(s, path, ignore)
		w.after(soon, func() { run(s, path, accept) })
	case n == 4: // the caller gives up, and falls back on another service
		run(s, path, ignore)
		w.after(soon, func() { run(t.step(s.delta), w.newName()+".", accept) })
	case n == 5: // the handler writes after its reply
		run(s, path, func(id uint64, ok bool) {
			w.after(soon, func() { run(t.step(s.delta), path, ignore) })
			accept(id, ok)
		})
	default: // it falls back only after an error
		run(s, path, func(id uint64, ok bool) {
			if ok {
				accept(id, ok)
			} else {
				run(t.step(s.delta), w.newName()+".", accept)
			}
		})
	}
}

// checkKnown checks I15 for the Batch that decides a transaction with receipts.
func (t *truth) checkKnown(r *record, b *storage.Batch, before *storage.State) {
	k := r.knows
	checkedCommit := k.checked && decisionOf(txn.Status(&r.state)) == commit
	missing := slices.Clone(k.accepted)
	for _, branch := range slices.Concat(before.Branches, b.Add) {
		mark, marked := ext.ParseMark(branch.RequestKey)
		switch {
		case !marked:
		case slices.Contains(k.accepted, mark.Scope):
			missing = slices.DeleteFunc(missing, func(id uint64) bool { return id == mark.Scope })
		case branch.Status != protocol.BranchPhaseOneFailed:
			k.orphaned = true
			// A report of its failure may be in this very Batch, before the commit or after it.
			if checkedCommit && r.branches[branch.ID].Status != protocol.BranchPhaseOneFailed {
				t.w.violate("I15", "%s: committed with branch %d, which its initiator does not know of", b.XID, branch.ID)
			}
		case checkedCommit:
			t.w.reach("a checked commit ignores a failed branch")
		}
	}
	if checkedCommit && len(missing) > 0 {
		t.w.violate("I15", "%s: committed without the work of the scopes %d", b.XID, missing)
	}
	if checkedCommit && len(k.receipt.Unverified) > 0 && k.receipt.Folded.Count > 0 {
		t.w.reach("a checked commit has unverified and folded calls")
	}
	if k.checked && k.orphaned && r.asked[commit] {
		r.asked[rollback] = true // any other rollback of a commit violates I13
	}
}

// answeredReceipt checks the verdict on a commit with a receipt.
func (t *truth) answeredReceipt(x string, v ext.Verdict) {
	switch k := t.about(x).knows; {
	case !v.Compared:
		t.w.violate("I15", "%s: its commit was not compared", x)
	case v.Mismatch == "":
	case !k.orphaned || v.Kind != ext.HazardOrphan:
		t.w.violate("I15", "%s: false mismatch: %+v", x, v)
	case k.checked != t.records[x].was[rollback]:
		t.w.violate("I15", "%s: checked is %t, and a mismatch has led to %s", x, k.checked, t.records[x].decision)
	default:
		t.w.reach("a mismatch ends in a " + t.records[x].decision.String())
	}
}
