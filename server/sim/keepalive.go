package sim

import (
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file simulates and checks keep-alives. The initiator of a transaction can
// send them to every node, to show that it is still running. Each keep-alive renews
// a lease of ext.GoneAfter at that node. If the lease expires, the node rolls the
// transaction back before its timeout. The checker verifies that this happens only
// after a real silence.

// minSilence is the shortest time without a keep-alive after which a rollback is accepted as correct. It is less than
// ext.GoneAfter, because each jump of a node's clock may shorten the initiator's lease by a part of one poll interval.
const minSilence = ext.GoneAfter - time.Second

// keepsAlive reports whether the client sends keep-alives. Only Qiao's clients do,
// and neither for sagas nor in the rush, the final phase that tests the lock queue.
func (t *transaction) keepsAlive() bool {
	return t.w.plan.KeepAlives && t.qiao && !t.saga && t.w.rush == nil
}

// keepAlive sends keep-alives to every node, as the SDK does, until the client has finished or died.
func (t *transaction) keepAlive() {
	t.w.after(500*time.Millisecond, func() {
		if t.finished {
			return
		}
		r := request{from: t.caller(), message: &protocol.GlobalLockQuery{}, head: ext.KeepAlive{XIDs: t.xid}.Head()}
		for _, n := range t.w.nodes {
			n.request(r, func(protocol.Message, ext.Head) {})
		}
		t.keepAlive()
	})
}

// linger delays the decision, so that some clients outlast the keep-alive lease. Some clients die instead of deciding.
func (t *transaction) linger() {
	if t.w.chance(0.3) {
		t.wants = undecided
	}
	t.w.after(t.w.between(0, 2*ext.GoneAfter), func() { t.decide(t.wants) })
}

// lastKeepAlive records when one node last heard from a transaction's initiator, and
// in which generation of that node. The generation changes whenever the node's
// coordinator restarts.
type lastKeepAlive struct {
	generation int
	at         time.Duration
}

// recordKeepAlive records the keep-alive lease that a node grants by responding to a begin or a keep-alive.
func (t *checker) recordKeepAlive(n *node, r request, answer protocol.Message) {
	x := ext.ParseKeepAlive(r.head).XIDs
	if x == "" {
		return
	}
	if m, ok := answer.(*protocol.GlobalBeginResult); ok { // A begin learns its XID only from the response.
		x = m.XID
		if x == "" {
			return
		}
	}
	view := t.clientViewOf(x)
	if view.keepAlives == nil {
		view.keepAlives = make(map[*node]lastKeepAlive)
	}
	if h, ok := view.keepAlives[n]; ok {
		if t.w.now-h.at >= minSilence {
			view.lapsed = true // The keep-alive came too late, and a rollback may already be on its way to the store.
		} else if h.generation != n.generation {
			t.w.reach("a lease is granted anew")
		}
	}
	view.keepAlives[n] = lastKeepAlive{generation: n.generation, at: t.w.now}
}

// abandoned reports whether a transaction was rolled back because its initiator is gone, and the initiator has really
// been silent for long enough.
func (t *checker) abandoned(r *record) bool {
	silent := r.lapsed
	for _, h := range r.keepAlives {
		silent = silent || t.w.now-h.at >= minSilence
	}
	if !silent {
		return false
	}
	// Only the outcome of a finished transaction is stored, so its rollback cause
	// cannot be checked.
	if !r.state.Finished() && !strings.Contains(r.state.Global.RollbackCause(), "initiator is gone") {
		return false
	}
	t.w.reach("an initiator is gone")
	return true
}
