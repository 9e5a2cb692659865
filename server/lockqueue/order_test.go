package lockqueue

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// orderDriver exercises only the ordering logic of a Queue. Its methods return the requests that they wake.
type orderDriver struct{ *Queue }

func (q orderDriver) woken(change func()) (woken []*Waiter) {
	q.effects = q.effects[:0]
	change()
	for _, e := range q.effects {
		if e.Action == Wake {
			woken = append(woken, e.Waiter)
		}
	}
	return woken
}

func (q orderDriver) Add(w *Waiter) []*Waiter       { return q.woken(func() { q.add(w) }) }
func (q orderDriver) Remove(w *Waiter) []*Waiter    { return q.woken(func() { q.remove(w) }) }
func (q orderDriver) Released(xid string) []*Waiter { return q.woken(func() { q.noteRelease(xid) }) }
func (q orderDriver) Expire(now int64) []*Waiter    { return q.woken(func() { q.expire(now) }) }

func (q orderDriver) Refused(w *Waiter, holder string) []*Waiter {
	return q.woken(func() { q.block(w, holder) })
}

func (q orderDriver) Grant(w *Waiter, leaseEnd int64) (woken []*Waiter, ok bool) {
	woken = q.woken(func() { ok = q.grant(w, leaseEnd) })
	return woken, ok
}

// model is a small store of locks, with the requests that wait for them. The outcome of a try may be delivered late,
// after locks have been released.
type model struct {
	q       orderDriver
	locks   map[storage.RowKey]string
	tried   []*attempt
	granted map[*Waiter]int
	waiting []*Waiter
}

// attempt is a try that the store has decided, but whose outcome has not reached the Queue yet.
type attempt struct {
	w      *Waiter
	holder string
}

func (m *model) try(next []*Waiter) {
	for _, w := range next {
		a := &attempt{w: w}
		for _, row := range w.Rows {
			if holder := m.locks[row]; holder != "" && holder != w.XID && a.holder == "" {
				a.holder = holder
			}
		}
		if a.holder == "" {
			for _, row := range w.Rows {
				m.locks[row] = w.XID
			}
		}
		m.tried = append(m.tried, a)
	}
}

func (m *model) answer(i int) {
	a := m.tried[i]
	m.tried = slices.Delete(m.tried, i, i+1)
	if a.holder != "" {
		m.try(m.q.Refused(a.w, a.holder))
		return
	}
	m.granted[a.w]++
	m.waiting = slices.DeleteFunc(m.waiting, func(w *Waiter) bool { return w == a.w })
	m.try(m.q.Remove(a.w))
}

// end releases a transaction's locks.
func (m *model) end(xid string) {
	for row, holder := range m.locks {
		if holder == xid {
			delete(m.locks, row)
		}
	}
	m.try(m.q.Released(xid))
}

// For any order of events, each request gets its locks exactly once, provided that every transaction that is not
// waiting ends. So no release is missed, and the order of the lines never blocks a request forever.
func TestEveryRequestIsServedOnce(t *testing.T) {
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := &model{q: orderDriver{New()}, locks: map[storage.RowKey]string{}, granted: map[*Waiter]int{}}
		var all []*Waiter
		for i := range 20 {
			w := &Waiter{XID: fmt.Sprint(i), AnswerBy: 1}
			for range 1 + random.IntN(3) {
				if row := storage.RowKey(fmt.Sprint(random.IntN(4))); !slices.Contains(w.Rows, row) {
					w.Rows = append(w.Rows, row)
				}
			}
			all, m.waiting = append(all, w), append(m.waiting, w)
			m.try(m.q.Add(w))
			for len(m.tried) > 0 && random.IntN(3) > 0 {
				m.answer(random.IntN(len(m.tried)))
			}
		}
		for len(m.waiting) > 0 {
			holders := m.holders()
			switch {
			case len(m.tried) > 0 && (len(holders) == 0 || random.IntN(2) == 0):
				m.answer(random.IntN(len(m.tried)))
			case len(holders) > 0:
				m.end(holders[random.IntN(len(holders))])
			default:
				t.Fatalf("seed %d: %d requests are never served", seed, len(m.waiting))
			}
		}
		for _, w := range all {
			require.Equal(t, 1, m.granted[w], "seed %d", seed)
		}
		require.Zero(t, m.q.Len()+len(m.q.lines)+len(m.q.byXID), "seed %d", seed)
	}
}

// holders returns the sorted XIDs of the transactions that hold locks and have already received that outcome.
func (m *model) holders() (all []string) {
	for _, holder := range m.locks {
		told := !slices.ContainsFunc(m.tried, func(a *attempt) bool { return a.holder == "" && a.w.XID == holder })
		if told && !slices.Contains(all, holder) {
			all = append(all, holder)
		}
	}
	slices.Sort(all)
	return all
}

// A transaction that has been granted a row can register its lock immediately, ahead of the requests that arrived after
// the grant.
func TestTheOneCalledIsNotBehindItself(t *testing.T) {
	q := orderDriver{New()}
	rows := []storage.RowKey{"row"}
	question := &Waiter{XID: "b", Rows: rows}
	other := &Waiter{XID: "c", Rows: rows}
	registration := &Waiter{XID: "b", Rows: rows}
	require.Equal(t, []*Waiter{question}, q.Add(question))
	require.Empty(t, q.Refused(question, "a"))
	require.Equal(t, []*Waiter{question}, q.Released("a"))
	_, ok := q.Grant(question, 100)
	require.True(t, ok)
	require.Equal(t, []*Waiter{other}, q.Add(other))
	_, reserver := q.blockingGrant(other)
	require.Equal(t, "b", reserver)
	require.Empty(t, q.Refused(other, reserver))
	require.Equal(t, []*Waiter{registration}, q.Add(registration))
	require.Empty(t, q.Remove(registration))
	require.Equal(t, []*Waiter{other}, q.Remove(question))
}

// Two requests are tried at the same time, and both find the row free. After one has been granted the row, the other
// must be tried again.
func TestAnOvertakenRequestIsTriedAgain(t *testing.T) {
	q := orderDriver{New()}
	rows := []storage.RowKey{"row"}
	first := &Waiter{XID: "a", Rows: rows, AnswerBy: 9}
	late := &Waiter{XID: "b", Rows: rows, AnswerBy: 1}
	q.Add(first)
	q.Add(late)
	require.Equal(t, []*Waiter{late}, q.Expire(1))
	_, ok := q.Grant(late, 100)
	require.True(t, ok)
	q.Remove(late) // late has registered its branch.
	next, ok := q.Grant(first, 100)
	require.False(t, ok)
	require.Equal(t, []*Waiter{first}, next)
}

func TestAReleaseCostsTheSameHoweverManyAreTried(t *testing.T) {
	q := orderDriver{New()}
	waiters := make([]Waiter, 1000)
	for i := range waiters {
		waiters[i].AnswerBy = 1
		require.Len(t, q.Add(&waiters[i]), 1)
	}
	require.LessOrEqual(t, testing.AllocsPerRun(10, func() { q.Released("holder") }), 1.0)
	require.Empty(t, q.Refused(&waiters[0], "another"))
	require.Len(t, q.Refused(&waiters[1], "holder"), 1, "the refusal may be older than the release")
	require.Empty(t, q.Refused(&waiters[1], "holder"), "this one is not")
	q.Grant(&waiters[2], 1)
	q.Remove(&waiters[3])
	for i := range 4 {
		require.Nil(t, waiters[i].triedAfter, "it would keep all later releases in memory")
	}
}

func TestAnAdoptedRequestMayHaveMissedARelease(t *testing.T) {
	q := orderDriver{New()}
	w := &Waiter{XID: "b", Rows: []storage.RowKey{"row"}, AnswerBy: 1}
	q.Step(Adopt{Waiter: w})
	require.Equal(t, []*Waiter{w}, q.Refused(w, "a"))
	require.Empty(t, q.Refused(w, "a"))
}

// A transaction that blocks others skips the line. Otherwise two transactions could wait for each other in a cycle that
// the deadlock detector cannot see.
func TestATransactionThatIsWaitedForPassesTheQueue(t *testing.T) {
	q := orderDriver{New()}
	both := &Waiter{XID: "waiter", Rows: []storage.RowKey{"held", "free"}}
	require.Len(t, q.Add(both), 1)
	require.Empty(t, q.Refused(both, "middle"))
	middle := &Waiter{XID: "middle", Rows: []storage.RowKey{"other"}}
	require.Len(t, q.Add(middle), 1)
	require.Empty(t, q.Refused(middle, "holder"))
	require.Empty(t, q.Add(&Waiter{XID: "bystander", Rows: []storage.RowKey{"free"}}))
	require.Len(t, q.Add(&Waiter{XID: "holder", Rows: []storage.RowKey{"free"}}), 1)
}

// While the head of a line is being tried again, it waits for no transaction. Its former blocker must therefore not be
// used to close a cycle.
func TestAReleasedGrantClosesNoCycle(t *testing.T) {
	q := New()
	row := storage.NewRowKey("db", "t", "1")
	reservation := func(xid string, answerBy int64) *Waiter {
		return &Waiter{Kind: Reservation, XID: xid, Holder: xid, Rows: []storage.RowKey{row}, AnswerBy: answerBy}
	}
	q.Step(Adopt{Waiter: reservation("b", 5000), Granted: true})
	head := reservation("c", 5000)
	q.Step(Enqueue{Waiter: head})
	q.Step(Resume{Waiter: head, Now: 1})
	require.Equal(t, "b", head.blocker)

	// Transaction a has locked the row first. The registration of b is refused, and its wait stays in the graph in case
	// b asks again.
	locked := &storage.LockHeld{Key: row, Holder: storage.Lock{XID: "a", BranchID: 1, Status: protocol.StatusBegin}}
	q.Step(Conflict{Waiter: &Waiter{Kind: Poller, XID: "b", Rows: []storage.RowKey{row}}, Held: locked, Now: 1})
	q.Step(ReleaseHolder{XID: "b", Holder: "b"})
	require.True(t, head.beingTried())

	again := reservation("a", 0)
	effects := q.Step(Arrive{Waiter: again, Always: true, Now: 2})
	require.Equal(t, []Effect{{Action: Refuse, Waiter: again, Held: reservedBy(row, "c")}}, effects)
}
