package strategy

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

// Step.LockReads runs a query and takes global locks on the rows that it reads, so
// that it returns no value that is later rolled back. The user can ask for that, or
// CommittedReads can fall back to it. This file has the variants for that
// fallback. A Selection is one SELECT of the query, and its Rows are the
// keys that it has found.

// CannotLock reports whether a statement may still run in another way after its hidden columns or locks have failed with err. It also
// returns true for errors of the statement itself, which simply occur again in that run. It returns false for transient
// errors such as deadlocks, timeouts and lock conflicts.
func CannotLock(d dialect.Dialect, err error) bool {
	if plan.IsRefusal(err) || sqlerr.IsAny(err, errMoreRows, image.ErrUnlockable, image.ErrValue, attempt.ErrOtherTable, rm.ErrNotActive) {
		return true
	}

	// The SQLSTATE classes that begin with 5 mostly report a condition of the server, such as a lack of resources.
	const tooManyColumns = "54011"
	class := d.Classify(err)
	state := sqlerr.SQLState(err)
	serverCondition := strings.HasPrefix(state, "5") && state != tooManyColumns
	// MySQL reports timeouts and interruptions as errors of the statement. Its sort buffer, however, may be too small
	// only because of the hidden columns.
	const outOfSortMemory = 1038
	if sqlerr.Transient(err) && sqlerr.MySQLNumber(err) != outOfSortMemory {
		return false
	}
	transient := class.Is(dialect.Deadlock) || errors.Is(err, rm.ErrLockConflict) || serverCondition
	return class.Is(dialect.StatementOnly|dialect.Recoverable) && !transient
}

// reread implements LockReads for the Reread mode. It adds the keys of the rows that it locks to held.
func (s *Step) reread(ctx context.Context, held *readLocks, lookAhead LookAhead) (session.Result, error) {
	s.setUnlocked(true)
	if err := s.queueForRead(ctx, s.Selections, held, false /* locksAll */, lookAhead); err != nil {
		return session.Result{}, err
	}
	for {
		heldBefore, _ := held.Size()
		result, err := s.runRead(ctx, s.Selections, "" /* clause */, false /* locksAll */)
		if err != nil {
			return result, err
		}
		for _, sel := range s.Selections {
			if err := sel.addTo(held); err != nil {
				return result, err
			}
		}
		if heldAfter, _ := held.Size(); heldAfter == heldBefore { // the run has found no new rows
			return result, nil
		}

		if err := s.acquire(ctx, held, false /* lockedLocally */); err != nil {
			return session.Result{}, err
		}
		if err := s.Rerun(ctx, retry.MoreRows, errMoreRows, nil /* from */); err != nil { // nil if another run is allowed
			return session.Result{}, err
		}
	}
}

// runIfMissing implements LockIfFound. It first looks for the query's rows on a side connection, outside the
// transaction. If there are none, it runs the query without locks. missed is true if that run found no rows either, and
// only then is the result valid.
func (s *Step) runIfMissing(ctx context.Context) (_ session.Result, missed bool, _ error) {
	for _, sel := range s.Selections {
		if !sel.Repeatable() {
			return session.Result{}, false, nil
		}
		if sel.Rows == nil { // queueForRead may have looked already
			err := sel.Find(ctx, func(query dialect.Statement) ([][]any, error) { return s.Session.ReadUnlocked(ctx, query) })
			if err != nil {
				return session.Result{}, false, err
			}
		}
		if sel.hasRows() {
			return session.Result{}, false, nil
		}
	}
	s.setUnlocked(true)
	result, err := s.runRead(ctx, s.Selections, "" /* clause */, false /* locksAll */)
	missed = !slices.ContainsFunc(s.Selections, (*Selection).hasRows)
	s.setUnlocked(missed)
	return result, missed, err
}

func (sel *Selection) hasRows() bool {
	return slices.ContainsFunc(sel.Rows, func(rows image.Image) bool { return len(rows.Rows) > 0 })
}

func (s *Step) setUnlocked(unlocked bool) {
	for _, sel := range s.Selections {
		sel.Unlocked = unlocked
	}
}

// keysStatement returns the statement that selects the keys of the selection's rows. If the selection is Unlocked, its
// subqueries have no added locking clauses.
func (sel *Selection) keysStatement() *sqlparse.Statement {
	if sel.Unlocked {
		return sel.PlainKeys
	}
	return sel.Keys
}
