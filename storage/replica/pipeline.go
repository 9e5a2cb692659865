package replica

import "sync/atomic"

// pipelineMinBatches is the number of batches (atomic changes of one transaction)
// from which a log entry is worth applying on another goroutine.
const pipelineMinBatches = 64

// ApplyInBackground enables pipelining on the leader: an entry with at least minBatches batches is applied in the
// background, while the loop writes the next entry. The work is passed to spawn, which may run it at any time and in
// any order.
func (m *Machine) ApplyInBackground(minBatches int, spawn func(func())) {
	m.backgroundMinBatches = minBatches
	m.spawn = spawn
}

func onGoroutine(f func()) { go f() }

// applyFlight applies f, an entry that this node has proposed and that is now
// committed, and schedules the callbacks of its requests. Entries are always applied
// in log order, so a small entry also goes to the background if an earlier entry is
// still being applied there.
func (m *Machine) applyFlight(index uint64, f *Flight) {
	if m.spawn == nil || len(f.batches) < m.backgroundMinBatches && m.allApplied() {
		m.applyAndLand(index, f)
		return
	}
	m.applying = &backgroundEntry{previous: m.applying, apply: func() { m.applyAndLand(index, f) }, done: make(chan struct{})}
	m.spawn(m.applying.finish)
}

// applyAndLand applies a committed proposal on the calling goroutine, and passes it to the Host, which runs its
// callbacks.
func (m *Machine) applyAndLand(index uint64, f *Flight) {
	f.results = m.apply(index, f.batches)
	m.host.Land(f)
}

// backgroundEntry is a committed entry that is scheduled to be applied in the background. The first goroutine that
// calls finish applies it, so no goroutine waits for work that has not started.
type backgroundEntry struct {
	previous *backgroundEntry
	apply    func()
	started  atomic.Bool
	done     chan struct{}
}

// finish applies the entry unless another goroutine has started to, and returns when it and all earlier entries are
// applied. e may be nil.
func (e *backgroundEntry) finish() {
	if e == nil {
		return
	}
	if !e.started.Swap(true) {
		e.previous.finish()
		e.previous = nil // otherwise a busy leader would retain the whole chain of entries
		e.apply()
		close(e.done)
	}
	<-e.done
}

// allApplied reports whether every entry that was passed to Commit has been applied to the state.
func (m *Machine) allApplied() bool {
	if m.applying != nil {
		select {
		case <-m.applying.done:
			m.applying = nil
		default:
		}
	}
	return m.applying == nil
}

// awaitApplied waits until every entry that was passed to Commit has been applied. The loop calls it before any
// operation that assumes that the state matches Raft's applied index.
func (m *Machine) awaitApplied() { m.applying.finish() }
