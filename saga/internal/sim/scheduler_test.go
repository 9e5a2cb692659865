package sim

import (
	"cmp"
	"container/heap"
	"math/rand/v2"
	"slices"
	"sync"
	"testing/synctest"
	"time"
)

// scheduler runs events one at a time in virtual time. It starts an event only when all goroutines of the bubble are
// blocked. The code that an event runs, or the goroutine that it wakes, then "has the turn": it may use the random
// source and the world until it blocks again.
type scheduler struct {
	*rand.Rand
	events eventQueue
	count  uint64
	// slowness is the probability that a latency is long.
	slowness float64
	halted   bool

	mu      sync.Mutex
	posted  []posted
	arrived chan struct{}
}

type event struct {
	at     time.Time
	number uint64
	run    func()
}

// posted is an event from a goroutine that does not have the turn.
type posted struct {
	// name is used to sort the events that are posted at the same instant, because the runtime's order is arbitrary.
	name func() string
	run  func()
}

func newScheduler(seed uint64) *scheduler {
	return &scheduler{Rand: rand.New(rand.NewPCG(seed, 64)), arrived: make(chan struct{}, 1)}
}

// after schedules an event to run after d. The caller must have the turn.
func (s *scheduler) after(d time.Duration, run func()) {
	s.count++
	heap.Push(&s.events, event{time.Now().Add(d), s.count, run})
}

// post schedules an event after a latency. Any goroutine may call it.
func (s *scheduler) post(name func() string, run func()) {
	s.mu.Lock()
	s.posted = append(s.posted, posted{name, run})
	s.mu.Unlock()
	select {
	case s.arrived <- struct{}{}:
	default:
	}
}

// latency returns a random delay. It has a resolution of nanoseconds, so that no two events, or timers that they start,
// fall on the same instant.
func (s *scheduler) latency() time.Duration {
	if s.chance(s.slowness) {
		return s.between(time.Millisecond, 300*time.Millisecond)
	}
	return s.between(100*time.Microsecond, 3*time.Millisecond)
}

// runFor lets time pass, unless the scheduler is halted.
func (s *scheduler) runFor(d time.Duration) {
	end := time.Now().Add(d)
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		synctest.Wait()
		s.admit()
		if s.halted || !time.Now().Before(end) {
			return
		}
		next := end
		if len(s.events) > 0 && s.events[0].at.Before(end) {
			next = s.events[0].at
		}
		if !next.After(time.Now()) {
			heap.Pop(&s.events).(event).run()
			continue
		}
		timer.Reset(time.Until(next))
		select {
		case <-timer.C:
		case <-s.arrived:
		}
	}
}

// runUntil lets time pass until done returns true, and reports whether that happened within the limit.
func (s *scheduler) runUntil(limit time.Duration, done func() bool) bool {
	for end := time.Now().Add(limit); !done(); s.runFor(250 * time.Millisecond) {
		if s.halted || time.Now().After(end) {
			return false
		}
	}
	return true
}

func (s *scheduler) admit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.arrived:
	default:
	}
	slices.SortStableFunc(s.posted, func(a, b posted) int { return cmp.Compare(a.name(), b.name()) })
	for _, p := range s.posted {
		s.after(s.latency(), p.run)
	}
	s.posted = s.posted[:0]
}

func (s *scheduler) chance(p float64) bool { return p > 0 && s.Float64() < p }

func (s *scheduler) between(least, most time.Duration) time.Duration {
	return least + time.Duration(s.Int64N(int64(most-least)))
}

func pick[T any](s *scheduler, from ...T) T { return from[s.IntN(len(from))] }

// eventQueue implements heap.Interface.
type eventQueue []event

func (q eventQueue) Len() int      { return len(q) }
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(e any)   { *q = append(*q, e.(event)) }

func (q eventQueue) Less(i, j int) bool {
	return cmp.Or(q[i].at.Compare(q[j].at), cmp.Compare(q[i].number, q[j].number)) < 0
}

func (q *eventQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}
