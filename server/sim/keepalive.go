package sim

import (
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// minSilence allows for jumps of a node's clock, each of which may shorten a lease by a part of one poll.
const minSilence = ext.GoneAfter - time.Second

func (t *transaction) keepsAlive() bool {
	return t.w.plan.KeepAlives && t.qiao && !t.saga && t.w.rush == nil
}

// keepAlive tells every node, as the SDK does, until the client is done or dead.
func (t *transaction) keepAlive() {
	t.w.after(500*time.Millisecond, func() {
		if t.over {
			return
		}
		r := request{from: t.caller(), message: &protocol.GlobalLockQuery{}, head: ext.KeepAlive{XIDs: t.xid}.Head()}
		for _, n := range t.w.nodes {
			n.request(r, func(protocol.Message, ext.Head) {})
		}
		t.keepAlive()
	})
}

// linger has some clients die, and others outlast a lease, before they decide.
func (t *transaction) linger() {
	if t.w.chance(0.3) {
		t.wants = undecided
	}
	t.w.after(t.w.between(0, 2*ext.GoneAfter), func() { t.decide(t.wants) })
}

// hearing is what one coordinator has heard of an initiator.
type hearing struct {
	life int
	last time.Duration
}

// heard follows the leases that an answer grants.
func (t *truth) heard(n *node, r request, answer protocol.Message) {
	x := ext.ParseKeepAlive(r.head).XIDs
	if x == "" {
		return
	}
	if m, ok := answer.(*protocol.GlobalBeginResult); ok {
		if x = m.XID; x == "" {
			return
		}
	}
	b := t.about(x)
	if b.heard == nil {
		b.heard = make(map[*node]hearing)
	}
	if h, ok := b.heard[n]; ok && t.w.now-h.last >= minSilence {
		b.lapsed = true // its rollback may be on the way to the store
	} else if ok && h.life != n.life {
		t.w.reach("a lease is granted anew")
	}
	b.heard[n] = hearing{n.life, t.w.now}
}

// abandoned reports whether a rollback rightly says that the initiator is gone.
func (t *truth) abandoned(r *record) bool {
	silent := r.lapsed
	for _, h := range r.heard {
		silent = silent || t.w.now-h.last >= minSilence
	}
	// A tombstone has no labels.
	if !silent || !r.state.Finished() && !strings.Contains(r.state.Global.RollbackCause(), "initiator is gone") {
		return false
	}
	t.w.reach("an initiator is gone")
	return true
}
