package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file lets an operator stop the automatic retries of a failed compensation,
// for example to refund a card by hand instead.
//
// The retries are scheduled by a notice, so deleting the notice stops them. An attempt begins by restarting the saga,
// which succeeds only if the saga's column gmt_updated has not changed since the engine read it.

// ErrCoordinatorRetries means that StopRetries was called for a saga whose compensation the coordinator retries.
var ErrCoordinatorRetries = errors.New("the coordinator retries this saga's compensation; stop that with `qiao tx stop`")

// RetryStopper is a Store in which the retries of a failed compensation can be stopped.
type RetryStopper interface {
	// StopRetries stops the engines from retrying a saga's compensation, and reports whether any retries were
	// scheduled. If an attempt is in progress, it waits for the attempt to end. After it returns a nil error, no
	// further attempt begins until Compensate is called.
	StopRetries(ctx context.Context, id string) (stopped bool, err error)
}

// retryNotices returns the notices of the kinds that can schedule retries, keyed by instance id.
func (s *SQL) retryNotices(ctx context.Context) (map[string][]machine.Notice, error) {
	all, err := s.Notices(ctx, machine.RetryUndo, machine.Unreported)
	byInstance := map[string][]machine.Notice{}
	for _, n := range all {
		byInstance[n.Instance] = append(byInstance[n.Instance], n)
	}
	return byInstance, err
}

// retriesOf filters an instance's retryNotices, and returns the notices that make
// the engines retry its compensation. An Unreported notice, which asks to report the
// saga's end to the coordinator, does so only if the saga succeeded and its later
// compensation failed. A RetryUndo notice does so if the compensation has failed. It
// also counts for a saga that has succeeded, whose steps with an unknown outcome may
// still need to be undone.
//
// The notices' tags are derived from the instance's gmt_updated, but are not compared with it here. A tool may read
// that time in a different time zone than the engines.
func retriesOf(i *machine.Instance, notices []machine.Notice) []machine.Notice {
	state := StateOf(i)
	return slices.DeleteFunc(slices.Clone(notices), func(n machine.Notice) bool {
		if n.Kind == machine.Unreported {
			return state != StateUndoFailed || i.Status != machine.Succeeded
		}
		return state != StateUndoFailed && state != StateSucceeded
	})
}

// StopRetries stops retries like SQL.StopRetries, but without an open store. It is intended for tools, and does not
// take the lease of cfg.Node.
func StopRetries(ctx context.Context, cfg Config, id string) (stopped bool, err error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return false, err
	}
	s.session = s.chooseSession(ctx)
	return s.StopRetries(ctx, id)
}

// StopRetries implements RetryStopper.
func (s *SQL) StopRetries(ctx context.Context, id string) (stopped bool, err error) {
	const pause = 100 * time.Millisecond
	for {
		log, err := s.Load(ctx, id)
		if err != nil {
			return false, err
		}
		i := log.Instance
		// A saga that uses a coordinator has an XID as its id. Unless the saga has
		// succeeded, the coordinator retries its compensation, and the engines do
		// not.
		isXID := strings.Contains(id, ":")
		undoIncomplete := i.Compensation != "" && i.Compensation != machine.Succeeded
		if isXID && i.Status != machine.Succeeded && undoIncomplete {
			return false, fmt.Errorf("saga %s: %w", id, ErrCoordinatorRetries)
		}
		// While a compensation is running, wait for its end. ErrTaken means that a
		// new attempt has just begun.
		if !i.Live || i.Compensation == "" {
			stopped, err := s.removeRetries(ctx, i)
			if !errors.Is(err, ErrTaken) {
				return stopped, err
			}
		}
		if err := sleep.For(ctx, pause); err != nil {
			return false, fmt.Errorf("saga %s: its retries are not stopped, because an attempt is still in progress: %w", id, err)
		}
	}
}

// removeRetries deletes the notices that schedule an instance's retries. It also changes the instance's gmt_updated, so
// that an attempt that has already read the saga cannot begin. It returns ErrTaken if an attempt has begun since the
// caller read the instance.
func (s *SQL) removeRetries(ctx context.Context, i *machine.Instance) (removed bool, err error) {
	notices, err := s.retryNotices(ctx)
	if err != nil {
		return false, err
	}
	var keys []string
	for _, n := range retriesOf(i, notices[i.ID]) {
		keys = append(keys, noticeKey(n))
	}
	if i.Live || StateOf(i) == StateUndone {
		return false, nil
	}
	err = s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.lockIfUnchanged(ctx, c, i); err != nil {
			return err
		}
		if len(keys) == 0 {
			return nil
		}

		in, args := ownsql.InList(keys)
		result, err := c.ExecContext(ctx, s.rewriteSQL("DELETE FROM qiao_saga_owner WHERE machine_inst_id IN "+in), args...)
		if err != nil {
			return err
		}
		n, err := result.RowsAffected()
		removed = n > 0
		if err != nil {
			return err
		}
		if !removed {
			return nil
		}

		// While a step with an unknown outcome is being compensated, the instance remains marked as ended. Only the
		// compensation's own row shows that an attempt is in progress.
		runningUndos, err := scanStrings(c.QueryContext(ctx, s.rewriteSQL("SELECT id FROM {p}state_inst WHERE machine_inst_id = ? AND status = ? "+
			"AND state_id_compensated_for IS NOT NULL"), i.ID, string(machine.Running)))
		if err != nil {
			return err
		}
		if i.Compensation == "" && len(runningUndos) > 0 {
			return ErrTaken
		}
		fence := s.rewriteSQL("UPDATE {p}state_machine_inst SET gmt_updated = ? WHERE id = ?")
		_, err = c.ExecContext(ctx, fence, s.formatTime(i.Updated.Add(time.Millisecond)), i.ID)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("saga log: stop the retries of %s: %w", i.ID, err)
	}
	return removed, nil
}

// lockIfUnchanged locks an instance's row. It returns ErrTaken if the instance was restarted since it was read.
func (s *SQL) lockIfUnchanged(ctx context.Context, c *sql.Conn, i *machine.Instance) error {
	query := s.rewriteSQL("SELECT id FROM {p}state_machine_inst WHERE id = ? AND gmt_updated = ?" + s.dialect.ForUpdate())
	unchanged, err := scanStrings(c.QueryContext(ctx, query, i.ID, s.formatTime(i.Updated)))
	if err == nil && len(unchanged) == 0 {
		return ErrTaken
	}
	return err
}
