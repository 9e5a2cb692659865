package replica

import "sync/atomic"

// pipelineFrom is how many batches make an entry worth a goroutine.
const pipelineFrom = 64

// ApplyInBackground has the leader apply entries of at least from batches while the loop writes the next. spawn gets
// that work, and may run it at any time and in any order.
func (m *Machine) ApplyInBackground(from int, spawn func(func())) {
	m.backgroundFrom, m.spawn = from, spawn
}

func onGoroutine(f func()) { go f() }

// applyFlight applies a committed proposal, and has it answered. The order stays that of the log.
func (m *Machine) applyFlight(index uint64, f *Flight) {
	if m.spawn == nil || len(f.batches) < m.backgroundFrom && m.allApplied() {
		m.applyAndLand(index, f)
		return
	}
	m.applying = &backgroundEntry{previous: m.applying, apply: func() { m.applyAndLand(index, f) }, done: make(chan struct{})}
	m.spawn(m.applying.finish)
}

func (m *Machine) applyAndLand(index uint64, f *Flight) {
	f.results = m.apply(index, f.batches)
	m.host.Land(f)
}

// backgroundEntry is applied by whoever needs it first, so that nobody waits for work that has not started.
type backgroundEntry struct {
	previous *backgroundEntry
	apply    func()
	started  atomic.Bool
	done     chan struct{}
}

// finish returns when the entry, which may be nil, and all before it are applied.
func (e *backgroundEntry) finish() {
	if e == nil {
		return
	}
	if !e.started.Swap(true) {
		e.previous.finish()
		e.previous = nil // or a busy leader would keep all its entries
		e.apply()
		close(e.done)
	}
	<-e.done
}

// allApplied reports whether the state has every entry that Commit was given.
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

// awaitApplied waits for that. The loop calls it before whatever takes the state for that of Raft's applied index.
func (m *Machine) awaitApplied() { m.applying.finish() }
