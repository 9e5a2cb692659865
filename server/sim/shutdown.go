package sim

import (
	"context"
	"maps"
	"slices"
	"time"
)

// drained makes the coordinator refuse new transactions, and reports whether it has no request in progress.
func (n *node) drained() bool {
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // With a cancelled context, Drain checks once and does not wait.
	return n.coordinator.Drain(ctx) == nil
}

// shutDown stops the process gracefully, as on SIGTERM. It waits until the deadline for the coordinator to drain.
func (n *node) shutDown(deadline time.Duration) {
	w := n.w
	generation := n.generation
	if n.isSuspended() || (!n.drained() && w.now < deadline) {
		w.after(20*time.Millisecond, func() {
			if n.generation == generation {
				n.shutDown(deadline)
			}
		})
		return
	}
	if n.elector != nil {
		n.elector.leave()
	} else {
		n.close()
	}
	n.crash()
}

// close closes the coordinator, and checks that it has responded to every request.
// The responses are collected and sent in order of arrival, because the coordinator
// produces them in an order that differs between runs.
//
// Coordinator.Close blocks while the store or a task (a simulated goroutine) is
// busy, which would hang the simulator's only thread. In that case close does
// nothing, and the caller's shutdown amounts to a crash.
func (n *node) close() (closed bool) {
	if !n.up || len(n.w.violations) > 0 {
		return false
	}
	hasWork := n.pending > 0 || len(n.tasks) > 0
	logIsBusy := n.member != nil && !n.member.idle()
	if hasWork || logIsBusy {
		return false
	}

	answers := map[uint64]func(){}
	n.closingAnswers = answers
	n.w.running = &task{dead: true} // A waiter's last try may read the store, and must not park.
	n.coordinator.Close()
	n.w.running = nil
	n.closingAnswers = nil
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		n.w.reach("a closing node answers a waiter")
		answers[id]()
	}
	n.checkAnswered()
	return true
}

func (n *node) checkAnswered() {
	for _, id := range slices.Sorted(maps.Keys(n.unanswered)) {
		n.w.violate("answers", "node %d never answered %T%+[2]v", n.index, n.unanswered[id].message) // the message's type, then its value
	}
}

// checkIdle checks that a node has nothing left to wait for, once all clients and
// transactions of the run have finished.
func (n *node) checkIdle() {
	n.checkAnswered()
	if !n.up {
		return
	}
	if waits := n.coordinator.Trouble().Waits; len(waits) > 0 {
		n.w.violate("liveness", "node %d tells operators of waits that have ended: %+v", n.index, waits)
	}
	if stats := n.coordinator.Stats(); !n.drained() || stats.Ticking+stats.OrdersWaiting > 0 {
		n.w.violate("liveness", "node %d cannot drain; %d ticks and %d phase-two requests wait", n.index, stats.Ticking, stats.OrdersWaiting)
	}
}
