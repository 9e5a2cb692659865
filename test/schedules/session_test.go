package schedules

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// program is the work of one transaction. Two programs with the same name must be identical.
type program struct {
	name string
	run  func(*session)
}

// shape says how the statements of a global transaction are placed in local transactions. The oracle always runs a
// program as one local transaction.
type shape string

const (
	autocommit shape = "in autocommit"
	first      shape = "first in a local transaction"
	later      shape = "later in a local transaction"
)

var shapes = []shape{autocommit, first, later}

// session is one run of a program, on a goroutine of its own.
type session struct {
	*actor
	ctx      context.Context
	db       *database
	scenario *scenario
	conn     conn
	// global is nil in the oracle.
	global  *tm.Tx
	inLocal bool
	answers []string
}

// result is the outcome of one transaction.
type result struct {
	committed bool
	answers   []string
	// refused means that AT cannot run one of the statements under the scenario's settings.
	refused bool
	// staleWrite means that AT has refused one of the transaction's overwrites.
	staleWrite bool
	// err is an error that the test does not expect.
	err error
}

func (r result) String() string {
	if !r.committed {
		return "rolls back"
	}
	return "commits after " + strings.Join(r.answers, ", ")
}

// run runs the program in a global transaction, or in a plain one if the service is nil.
func (s *session) run(p program, on *service) {
	s.started()
	defer s.finished()
	if on == nil {
		s.openPlain()
	} else {
		cancel := s.openGlobal(on)
		defer cancel()
		defer on.coordinator.actors.Delete(s.global.XID())
	}
	p.run(s)
	s.commitLocal()
	s.decide(true)
}

func (s *session) openPlain() {
	plain := &sqlConn{db: s.db.plain}
	s.conn = plain
	if s.db.server == postgreSQL {
		s.conn = savepointConn{plain}
	}
}

func (s *session) openGlobal(on *service) context.CancelFunc {
	var err error
	s.global, err = on.client.TM().Begin(s.ctx, tm.Options{Name: s.name, Timeout: 2 * patience})
	s.check(err)
	on.coordinator.actors.Store(s.global.XID(), s.actor)
	bound, cancel := s.global.Bind(s.ctx)
	s.ctx = hazard.NewContext(bound, &s.warnings)
	s.conn = &sqlConn{db: on.db}
	if on.pool != nil {
		s.conn = &batchConn{pool: on.pool, filler: s.db.withLiterals(filler, s.who)}
	}
	return cancel
}

// filler is a write that changes nothing, to a row that no other transaction uses.
const filler = "UPDATE ledger SET n = n WHERE id = :who"

// step runs a statement when the scheduler chooses.
func (s *session) step(text string) answer {
	s.awaitTurn(stepChoice)
	if s.beginLocal() && s.global != nil && s.scenario.shape == later {
		s.execute(filler)
		if s.db.server == postgreSQL && s.scenario.level == sql.LevelRepeatableRead { // the snapshot has begun
			s.awaitTurn(stepChoice)
		}
	}
	return s.then(text)
}

// then runs a statement immediately, without the scheduler. Use it for statements whose order does not matter, because
// no other transaction uses their rows.
func (s *session) then(text string) answer {
	s.beginLocal()
	a := s.execute(text)
	s.answers = append(s.answers, a.text)
	return a
}

// beginLocal begins a local transaction if the shape needs one and none is open. It reports whether it did.
func (s *session) beginLocal() bool {
	if s.inLocal || s.global != nil && s.scenario.shape == autocommit {
		return false
	}
	level := s.scenario.level
	if s.global != nil && !s.scenario.levelByBeginTx {
		level = sql.LevelDefault
	}
	s.note("BEGIN")
	s.failIf(s.conn.begin(s.ctx, level))
	s.inLocal = true
	return true
}

func (s *session) execute(text string) answer {
	s.note(normalize(s.db.withLiterals(text, s.who)))
	query, args := s.db.bind(text, s.who)
	a, err := s.conn.run(s.ctx, query, args)
	s.toldOfRollback = false
	if violation := violationOf(err); violation != "" {
		a = answer{text: violation}
		if s.inLocal && s.global != nil && s.db.server == postgreSQL {
			s.endLocal(false)
		}
	} else {
		s.failIf(err)
	}
	s.note("  -> " + a.text)
	return a
}

// violationOf names the constraint that err violates, or returns "". A program treats such an error as an ordinary
// result.
func violationOf(err error) string {
	switch state, number := sqlerr.SQLState(err), sqlerr.MySQLNumber(err); {
	case state == "23505", number == 1062:
		return "duplicate key"
	case state == "23514", number == 3819, number == 4025:
		return "check violated"
	case state == "23503", number == 1451, number == 1452:
		return "foreign key violated"
	}
	return ""
}

// commitLocal commits the open local transaction of a global transaction. The next statement begins a new local
// transaction.
func (s *session) commitLocal() {
	if s.inLocal && s.global != nil {
		s.awaitTurn(stepChoice)
		s.endLocal(true)
	}
}

func (s *session) endLocal(commit bool) {
	s.note(map[bool]string{true: "COMMIT", false: "ROLLBACK"}[commit])
	s.inLocal = false
	s.failIf(s.conn.end(s.ctx, commit))
}

// failIf rolls the transaction back after an error, and ends its goroutine.
func (s *session) failIf(err error) {
	if err == nil {
		return
	}
	s.note("  -> fails: " + normalize(err.Error()))
	s.result.refused = errors.Is(err, datasource.ErrUnsupported)
	s.result.staleWrite = strings.Contains(err.Error(), "overwriting")
	if !s.result.refused && !isRetryable(err) {
		s.result.err = err
	}
	if s.inLocal {
		s.inLocal = false
		_ = s.conn.end(s.ctx, false) // the server may have rolled back already
	}
	if s.global != nil {
		s.decide(false)
	}
	runtime.Goexit()
}

// isRetryable reports whether err means that the program should retry its transaction.
func isRetryable(err error) bool {
	return slices.Contains([]string{"40001", "40P01"}, sqlerr.SQLState(err)) || sqlerr.MySQLNumber(err) == 1213 ||
		errors.Is(err, rm.ErrLockConflict) || errors.Is(err, datasource.ErrRowsMoved)
}

// check ends the goroutine if err is not nil. It is for errors of the test itself.
func (s *session) check(err error) {
	if err != nil {
		s.result.err = err
		runtime.Goexit()
	}
}

// decide commits or rolls back. If the transaction holds no rows, its decision cannot affect the others, so it does not
// wait for the scheduler.
func (s *session) decide(mayCommit bool) {
	commit := mayCommit
	switch {
	case s.global != nil && !s.holdsRows.Load():
	case mayCommit:
		commit = s.awaitTurn(commitChoice, rollbackChoice) == commitChoice
	default:
		s.awaitTurn(abortChoice)
	}
	switch {
	case s.global == nil:
		s.endLocal(commit)
	case commit:
		s.note("commits globally")
		s.check(s.global.Commit(s.ctx))
	default:
		s.note("rolls back globally")
		s.check(s.global.Rollback(s.ctx))
		_, err := s.db.service.client.TM().Wait(s.ctx, s.global.XID())
		s.check(err)
		s.note("  -> rolled back")
	}
	s.result.committed = commit
	s.result.answers = s.answers
}

func (s *session) note(text string) { s.scheduler.note(fmt.Sprintf("%s  %s", s.name, text)) }
