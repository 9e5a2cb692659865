package sim

import (
	"iter"
	"slices"
	"time"
)

// task is work of a node that may wait for the store: a coroutine that runs
// only while the world lets it, and parks at every call of the store.
type task struct {
	next  func() (struct{}, bool)
	yield func(struct{}) bool
	// pause is how much longer than a call of the store it waits this time.
	pause time.Duration
	// dead: the node crashed. The task runs on to its end without a pause, and
	// the node's seams swallow all it does.
	dead, done bool
}

// spawn starts a task of the node. Where there is a log nothing waits for the store, so it needs no coroutine.
func (n *node) spawn(f func()) {
	if life := n.life; n.member != nil {
		n.pending++
		n.w.after(n.w.between(0, time.Millisecond), func() {
			n.awake(func() {
				if n.life == life {
					n.pending--
					f()
				}
			})
		})
		return
	}
	t := &task{}
	// stop is not needed: every task is run to its end, by a crash if need be.
	t.next, _ = iter.Pull(func(yield func(struct{}) bool) {
		t.yield = yield
		f()
	})
	n.tasks = append(n.tasks, t)
	n.w.after(n.w.between(0, time.Millisecond), func() { n.step(t) })
}

// step lets the task run to its next park.
func (n *node) step(t *task) {
	if t.done {
		return
	}
	if wait := n.stillUntil - n.w.now; wait > 0 && !t.dead {
		n.w.after(wait, func() { n.step(t) })
		return
	}
	n.w.running = t
	_, more := t.next()
	n.w.running = nil
	if more {
		n.w.after(n.storeLatency()+t.pause, func() { n.step(t) })
		t.pause = 0
		return
	}
	t.done = true
	i := slices.Index(n.tasks, t)
	n.tasks = slices.Delete(n.tasks, i, i+1)
}

// park lets others run before the task goes on.
func (w *world) park() {
	if t := w.running; !t.dead {
		t.yield(struct{}{})
	}
}

// parkFor lets others run for a time.
func (w *world) parkFor(d time.Duration) {
	w.running.pause = d
	w.park()
}

// kill ends all tasks of the node.
func (n *node) kill() {
	for len(n.tasks) > 0 {
		t := n.tasks[0]
		t.dead = true
		n.step(t)
	}
}

func (n *node) storeLatency() time.Duration {
	if n.w.strikes(slowStore, n.w.plan.SlowStore) {
		return n.w.between(time.Millisecond, 3*time.Second)
	}
	return n.w.between(10*time.Microsecond, 2*time.Millisecond)
}
