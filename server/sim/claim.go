package sim

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// This file simulates and checks the protection against duplicated service calls
// (invariant I14: repeating a request is safe). Before a service runs a call, it
// claims the call at the coordinator. The claim travels as a lock query, with the
// call's idempotency key and a unique name of this delivery. The coordinator stores
// the first claim as a read-only branch, and refuses the other deliveries.

// deliverClaimed delivers a service call through a proxy that may duplicate it. Each delivery claims the call at the
// coordinator, and runs the call only if its claim is the first.
func (t *transaction) deliverClaimed(to participant, run func()) {
	w := t.w
	key := w.newName()
	ran := false
	arrive := func() {
		if !to.running() {
			return
		}
		to.query(request{
			from: t.caller(), message: &protocol.GlobalLockQuery{XID: t.xid, ResourceID: to.resource()},
			head: ext.Claim{Delivery: w.newName(), RequestKey: key}.Head(),
		}, func(first bool) {
			if !first {
				return
			}
			if ran {
				w.violate("I14", "%s: two deliveries run call %s", t.xid, key)
			}
			ran = true
			run()
		})
	}
	w.deliver(false /* once */, arrive)
	if w.chance(0.5) {
		delay := w.between(0, clientTimeout) >> w.rng.IntN(10) // The shift makes short delays more likely.
		w.after(delay, arrive)
	}
}

// isClaim reports whether a branch only records the claim of a call. The status is enough to recognize it, because no
// simulated participant has read-only branches.
func isClaim(b *storage.Branch) bool { return b.Status == protocol.BranchPhaseOneRDONLY }

// checkClaimResponse checks that a delivery is reported to be the first if and only if its claim is stored durably.
func (t *checker) checkClaimResponse(xid string, claim ext.Claim, first bool) {
	durable := false
	if r := t.records[xid]; r != nil {
		for _, b := range r.branches {
			if isClaim(&b) && b.ApplicationData == claim.Delivery {
				durable = true
			}
		}
	}
	if first != durable {
		t.w.violate("I14", "%s: delivery %s was told that it is the first: %t, durable is: %t", xid, claim.Delivery, first, durable)
	}
	if !first {
		t.w.reach("a second delivery is refused")
	}
}
