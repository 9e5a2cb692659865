package sim

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// This file simulates Seata's Java client, which competes for rows with Qiao's
// clients in the last phase of a simulated run.

// Seata's default number of retries after a lock conflict, and their interval.
const (
	javaRetries  = 30
	javaInterval = 10 * time.Millisecond
)

// javaStyle is the way in which a Java service writes a row.
type javaStyle int

const (
	javaAutocommit    javaStyle = iota // rolls back locally between registration attempts
	javaForUpdate                      // rolls back locally between lock queries, then continues as javaTransactional
	javaTransactional                  // keeps the row locked between registration attempts
	javaStyles                         // the number of styles
)

// javaStatement simulates Seata's Java client changing one row, in the final contention phase (see rush). The client
// locks the row in the database first, and then polls for the global lock.
type javaStatement struct {
	*statement
	style    javaStyle
	refusals int
}

func (d *database) executeAsJava(xid string, row int, delta int64, done func(bool)) {
	s := &javaStatement{statement: d.newStatement(xid, row, done), style: javaStyle(d.w.rng.IntN(int(javaStyles)))}
	s.delta = delta
	s.poll()
}

// poll locks the row in the database, waiting if necessary, and then makes one attempt to get the global lock.
func (s *javaStatement) poll() {
	d := s.d
	// d.locked says that some local transaction has locked the row, and s.locked
	// that it is this statement's.
	if d.locked[s.row] && !s.locked {
		d.w.after(d.w.between(time.Millisecond, 30*time.Millisecond), s.poll)
		return
	}
	d.locked[s.row] = true
	s.locked = true
	m := &protocol.BranchRegister{XID: s.xid, Type: protocol.TypeAT, ResourceID: d.name, LockKey: lockKey(s.row)}
	r := request{from: coordinator.Caller{ClientID: d.caller().ClientID}, message: m, once: true}
	switch s.style {
	case javaForUpdate:
		r.message = (*protocol.GlobalLockQuery)(m)
	case javaTransactional:
		m.ApplicationData = holdsLocksData // Tell the coordinator that the row stays locked between attempts.
	}
	d.w.call(call{request: r, tries: 1}, s.handleResponse)
}

// handleResponse continues the statement after an attempt of poll. answer is nil if
// there was no response.
//
// A javaTransactional statement retries only after a lock conflict, and keeps its
// row locked meanwhile. The other styles retry after any failure or missing
// response, and unlock the row between attempts. All give up after javaRetries
// retries.
func (s *javaStatement) handleResponse(answer protocol.Message) {
	d := s.d
	mayRetry := s.style != javaTransactional
	switch r := answer.(type) {
	case *protocol.GlobalLockQueryResult:
		if r.Lockable { // The SELECT … FOR UPDATE has succeeded. Its transaction now writes the row and registers.
			s.style = javaTransactional
			s.refusals = 0
			s.poll()
			return
		}
	case *protocol.BranchRegisterResult:
		if r.Code == protocol.ResultSuccess {
			if s.refusals > 0 {
				d.w.reach("a poller gets its turn")
			}
			s.end(d.commitLocally(s.row, d.rows[s.row], s.delta, r.BranchID, false /* byAmount */))
			return
		}
		if r.Exception == protocol.ExceptionLockKeyConflict {
			mayRetry = true
		}
	}

	s.refusals++
	if !mayRetry || s.refusals > javaRetries {
		s.unlock()
		s.end(false)
		return
	}
	if s.style != javaTransactional {
		s.unlock()
	}
	d.w.after(javaInterval, s.poll)
}
