package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// This file simulates how the Go SDK runs an AT statement. To avoid waiting while it
// holds locks in its database (local locks), the SDK reserves its rows in the
// coordinator's lock queue. A granted reservation is the statement's turn.
//
// A counter is a column that is only added to or subtracted from. Its changes need
// only shared locks, and credits form a lock group apart from debits. The rush is
// the last phase of a simulated run, which tests the queue without faults. w.rush is
// nil before that phase.

// The SDK's default timeouts. queueWait applies to a reservation, and holdWait to waiting for global locks while
// holding local locks.
const (
	queueWait = 3 * time.Second
	holdWait  = 100 * time.Millisecond
)

// localLockWait is the database's timeout for a row lock.
const localLockWait = 500 * time.Millisecond

// holdsLocksData is the application data of a caller that keeps local locks while it waits.
const holdsLocksData = `{"` + protocol.DataAutoCommit + `":false}`

// statement simulates the Go SDK changing one row. It queues for its rows without holding local locks, runs in the
// database, and registers its branch.
type statement struct {
	d     *database
	xid   string
	row   int
	delta int64
	// sharedCredit is true if the statement credits a counter for which its service
	// has declared that credits may share the row.
	sharedCredit bool
	// otherKey is the lock key of a second row, which the statement locks but does not change. It may be empty.
	otherKey string
	// explicit is true if the application has begun the local transaction itself. It then reads the other row after it
	// has changed the first.
	explicit bool
	// holder identifies the current local transaction, and is also the idempotency
	// key of its registration. It ends with mark, which identifies the run of the
	// request handler, or is empty.
	holder, mark string
	// locked is true while the statement holds the row's local lock.
	locked bool
	// deadline is the time at which the statement stops waiting for a reservation.
	deadline time.Duration
	done     func(ok bool)
}

func (d *database) newStatement(xid string, row int, done func(bool)) *statement {
	s := &statement{d: d, xid: xid, row: row, deadline: d.w.now + queueWait, holder: d.w.newName(), done: done}
	if d.w.rush != nil {
		s.deadline = d.w.now + rushWait
	}
	d.statements = append(d.statements, s)
	return s
}

// execute implements work for a client that reserves its rows.
func (d *database) execute(in scope, row int, delta int64, done func(bool)) {
	w := d.w
	s := d.newStatement(in.xid, row, done)
	s.mark = in.mark
	s.holder += in.mark
	s.delta = delta
	s.explicit = w.rng.IntN(2) == 0
	// In an ordered rush, no deadlock may occur. So it must have no lock upgrades,
	// and a shared credit and debit of the same row would need one.
	s.sharedCredit = w.plan.Rising && delta > 0 && (w.rush == nil || !w.rush.ordered)
	other := w.rng.IntN(min(len(d.rows), 3))
	if w.rng.IntN(2) == 0 && other != row && w.rush.allowsOther(d, other) {
		s.otherKey = lockKey(other)
	}
	if !s.explicit && w.plan.Log {
		// With a Raft log, the registration itself is checked against the queue, so an autocommit statement need not
		// reserve first.
		s.run()
		return
	}
	s.reserve(s.firstRows(), 0 /* wait */, func(granted bool) {
		if granted {
			s.run()
		} else {
			s.queue()
		}
	})
}

// reserveWithoutTransaction reserves a row outside of global transactions, so that no decision ends the reservation.
func (d *database) reserveWithoutTransaction(row int) {
	s := d.newStatement("", row, func(bool) {})
	s.reserve(s.allRows(), s.timeLeft(), func(bool) {
		switch {
		case d.w.chance(0.3): // Leave the reservation to expire.
		case d.w.rng.IntN(2) == 0:
			s.release(protocol.ReleaseHolder)
		default:
			s.release(protocol.ReleaseConnection)
		}
		s.end(true)
	})
}

func lockKey(row int) string { return fmt.Sprint("account:", row) }

// allRows returns the lock key of all rows that the statement locks.
func (s *statement) allRows() string {
	if s.otherKey == "" {
		return lockKey(s.row)
	}
	return lockKey(s.row) + ";" + s.otherKey
}

// firstRows returns the lock key of the rows that the statement knows of before it runs.
func (s *statement) firstRows() string {
	if s.explicit {
		return lockKey(s.row)
	}
	return s.allRows()
}

// sharedPrefixLen returns the length of the prefix of a lock key whose rows need only a shared lock.
func (s *statement) sharedPrefixLen(key string) int {
	if key == s.otherKey || !s.d.isDebit(s.delta) {
		return 0
	}
	return len(lockKey(s.row))
}

// groups returns the lock groups for a lock key. It sometimes drops them, as a node does whose store has none.
func (s *statement) groups(key string) (groups protocol.LockGroups) {
	if key == s.otherKey || !s.sharedCredit {
		return ""
	}
	if s.d.w.rush == nil && s.d.w.chance(0.1) {
		return ""
	}
	return groups.With(len(lockKey(s.row)), "balance")
}

func (s *statement) timeLeft() time.Duration { return max(s.deadline-s.d.w.now, 0) }

// applicationData returns the application data, which shows the coordinator whether the statement keeps its local lock while it
// waits.
func (s *statement) applicationData() string {
	if s.explicit && s.locked {
		return holdsLocksData
	}
	return ""
}

// sendQuery sends a lock query. Each local transaction has a separate client ID, so that its connection can end
// independently.
func (s *statement) sendQuery(key string, head ext.Head, answered func(lockable bool)) {
	s.d.query(request{
		from: coordinator.Caller{ClientID: "rm:10.0.1.1:" + s.holder, Qiao: true}, head: head,
		message: &protocol.GlobalLockQuery{XID: s.xid, Type: protocol.TypeAT, ResourceID: s.d.name, LockKey: key, ApplicationData: s.applicationData()},
	}, answered)
}

func (s *statement) reserve(key string, wait time.Duration, answered func(granted bool)) {
	s.sendQuery(key, ext.Reserve{Holder: s.holder, Wait: ext.MillisOf(wait), Shared: s.sharedPrefixLen(key), Groups: s.groups(key)}.Head(), answered)
}

func (s *statement) release(scope string) {
	s.d.w.rush.endTurns(s.holder)
	s.sendQuery("", ext.Release{Scope: scope, Holder: s.holder}.Head(), func(bool) {})
}

// queue releases the local lock, waits for a reservation, and then restarts the statement. An explicit transaction may
// also run if the reservation is refused.
func (s *statement) queue() {
	s.d.w.reach("a statement restarts")
	s.unlock()
	s.holder = s.d.w.newName() + s.mark
	s.reserve(s.firstRows(), s.timeLeft(), func(granted bool) {
		if granted || (s.explicit && s.d.w.chance(0.5)) {
			s.run()
		} else {
			s.fail()
		}
	})
}

func (s *statement) run() { s.lock(s.d.w.now + localLockWait) }

// lock waits for the row's local lock until the given time, and then continues with the statement.
func (s *statement) lock(until time.Duration) {
	d := s.d
	w := d.w
	switch {
	case d.locked[s.row] && w.now < until:
		w.after(w.between(time.Millisecond, 30*time.Millisecond), d.unlessCrashed(func() { s.lock(until) }))
	case d.locked[s.row]:
		s.fail()
	case w.rng.IntN(25) == 0 && (w.faulty || w.plan.Log):
		// The service hangs, and the transaction's rollback must end its reservation. On a shared store the reservation
		// may last until its lease expires, so this case is skipped there once the faults have stopped.
		w.rush.endTurns(s.holder)
		s.end(false)
	default:
		d.locked[s.row] = true
		s.locked = true
		if s.explicit && s.otherKey != "" {
			s.readOther()
		} else {
			s.register()
		}
	}
}

// readOther locks the second row, like a SELECT … FOR UPDATE in a transaction that cannot restart.
func (s *statement) readOther() {
	wait := s.timeLeft()
	if r := s.d.w.rush; r != nil && r.mixed {
		// A Java client may have overtaken this statement at the first row, and may now be waiting for that row again
		// in the database. The coordinator cannot see this deadlock, so only a timeout ends it.
		wait = min(wait, queueWait)
	}
	s.reserve(s.otherKey, wait, s.orFail(func() {
		s.sendQuery(s.otherKey, ext.CheckRows{Wait: ext.MillisOf(holdWait)}.Head(), s.orFail(s.register))
	}))
}

// orFail returns a callback that calls next after a success, and otherwise fails the statement.
func (s *statement) orFail(next func()) func(bool) {
	return func(ok bool) {
		if ok {
			next()
		} else {
			s.fail()
		}
	}
}

// register registers the branch, and commits locally if that succeeds. After a lock conflict, an autocommit statement
// queues and restarts.
func (s *statement) register() {
	d := s.d
	m := &protocol.BranchRegister{XID: s.xid, Type: protocol.TypeAT, ResourceID: d.name, LockKey: s.allRows(), ApplicationData: s.applicationData()}
	e := ext.Register{RequestKey: s.holder, Wait: ext.MillisOf(0), Shared: s.sharedPrefixLen(m.LockKey), Groups: s.groups(m.LockKey)}
	if s.explicit {
		e.Wait = ext.MillisOf(holdWait)
	}
	hadTurn := d.w.rush.endTurns(s.holder)
	d.registerWith(e, m, func(r *protocol.BranchRegisterResult) {
		lockConflict := r != nil && r.Exception == protocol.ExceptionLockKeyConflict
		switch {
		case r != nil && r.Code == protocol.ResultSuccess:
			s.locked = false
			s.end(d.commitLocally(s.row, d.rows[s.row], s.delta, r.BranchID, s.sharedCredit || d.isDebit(s.delta)))
		case hadTurn:
			d.w.violate("queue", "%s had its turn at %s, and its registration failed: %+v", s.xid, m.LockKey, r)
			s.fail()
		case lockConflict && !s.explicit && s.timeLeft() > 0:
			s.queue()
		default:
			s.fail()
		}
	})
}

func (s *statement) unlock() {
	if s.locked {
		s.d.locked[s.row] = false
		s.locked = false
	}
}

func (s *statement) fail() {
	s.unlock()
	s.release(protocol.ReleaseHolder)
	s.end(false)
}

func (s *statement) end(ok bool) {
	s.d.statements = slices.DeleteFunc(s.d.statements, func(other *statement) bool { return other == s })
	s.d.w.progressAt = s.d.w.now
	s.done(ok)
}
