package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/saga/machine"
)

// ErrCoordinatorRetries means that StopRetries was called for a saga whose compensation the coordinator retries.
var ErrCoordinatorRetries = errors.New("the coordinator retries this saga's compensation; stop that with `qiao tx stop`")

// RetryStopper is a Store in which the retries of a failed compensation can be stopped.
type RetryStopper interface {
	// StopRetries stops the engines' retries for a saga, and reports whether any were scheduled. It first waits for an
	// attempt that is in progress. When it returns nil, no further attempt begins until Compensate is called.
	StopRetries(ctx context.Context, id string) (stopped bool, err error)
}

// retryNotices lists the notices that may schedule retries, by their instance.
func (s *SQL) retryNotices(ctx context.Context) (map[string][]machine.Notice, error) {
	all, err := s.Notices(ctx, machine.RetryUndo, machine.Unreported)
	byInstance := map[string][]machine.Notice{}
	for _, n := range all {
		byInstance[n.Instance] = append(byInstance[n.Instance], n)
	}
	return byInstance, err
}

// retriesOf returns those of an instance's retryNotices that make the engines retry its compensation. The notice of an
// unreported end does so only if the undo of a success has failed. Their tags are not compared with the instance's time,
// because a tool may read that in another time zone than the engines.
func retriesOf(i *machine.Instance, notices []machine.Notice) []machine.Notice {
	state := StateOf(i)
	return slices.DeleteFunc(slices.Clone(notices), func(n machine.Notice) bool {
		if n.Kind == machine.Unreported {
			return state != StateUndoFailed || i.Status != machine.Succeeded
		}
		return state != StateUndoFailed && state != StateSucceeded
	})
}

// StopRetries is SQL.StopRetries for tools. It does not join cfg.Node.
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
		isXID := strings.Contains(id, ":")
		if isXID && i.Status != machine.Succeeded && i.Compensation != "" && i.Compensation != machine.Succeeded {
			return false, fmt.Errorf("saga %s: %w", id, ErrCoordinatorRetries)
		}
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

// removeRetries deletes the notices of an instance's retries. It also changes the instance's time, so that an attempt
// which has already read the saga cannot begin. The error is ErrTaken if one has begun since the instance was read.
func (s *SQL) removeRetries(ctx context.Context, i *machine.Instance) (removed bool, err error) {
	notices, err := s.retryNotices(ctx)
	if err != nil {
		return false, err
	}
	var keys []string
	for _, n := range retriesOf(i, notices[i.ID]) {
		keys = append(keys, keyOf(n))
	}
	if i.Live || StateOf(i) == StateUndone {
		return false, nil
	}
	err = s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		unchanged, err := scanStrings(c.QueryContext(ctx, s.q("SELECT id FROM {p}state_machine_inst WHERE id = ? AND gmt_updated = ?"+s.forUpdate()),
			i.ID, s.stamp(i.Updated)))
		if err != nil {
			return err
		}
		if len(unchanged) == 0 {
			return ErrTaken
		}
		if len(keys) == 0 {
			return nil
		}
		in, args := inList(keys)
		result, err := c.ExecContext(ctx, s.q("DELETE FROM qiao_saga_owner WHERE machine_inst_id IN "+in), args...)
		if err != nil {
			return err
		}
		n, err := result.RowsAffected()
		removed = n > 0
		if err != nil || !removed {
			return err
		}
		// An instance stays ended while a step in doubt is undone, so only the undo's own row shows that it is in progress.
		undoing, err := scanStrings(c.QueryContext(ctx, s.q("SELECT id FROM {p}state_inst WHERE machine_inst_id = ? AND status = ? "+
			"AND state_id_compensated_for IS NOT NULL"), i.ID, string(machine.Running)))
		if err != nil {
			return err
		}
		if i.Compensation == "" && len(undoing) > 0 {
			return ErrTaken
		}
		_, err = c.ExecContext(ctx, s.q("UPDATE {p}state_machine_inst SET gmt_updated = ? WHERE id = ?"), s.stamp(i.Updated.Add(time.Millisecond)), i.ID)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("saga log: stop the retries of %s: %w", i.ID, err)
	}
	return removed, nil
}
