package sagalog

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// An ended saga is unsettled if it has left a question that no code will answer: a step in doubt, or an unread or
// uncovered signal (see Summary). The log may be the only record of a payment, so Purge keeps such a saga until an
// operator settles it. Settling gives the rows in question the status Skipped, which needs no other column or table.

// Settle settles a saga like SQL.Settle, but without an open store. It is intended for tools, and does not take the lease
// of cfg.Node.
func Settle(ctx context.Context, cfg Config, id string) (Summary, error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return Summary{}, err
	}
	s.session = s.chooseSession(ctx)
	return s.Settle(ctx, id)
}

// Settle records that somebody has dealt with the steps in doubt, and the unread and uncovered signals, of an ended saga.
// They are then neither listed, retried nor passed to a handler, and Purge may delete the saga. Settle returns the
// saga's Summary from before the call. A nested saga is settled separately, by its own id.
func (s *SQL) Settle(ctx context.Context, id string) (Summary, error) {
	log, summary, err := s.summaryOf(ctx, id)
	if err == nil && len(summary.StepsInDoubt) > 0 {
		if _, err := s.StopRetries(ctx, id); err != nil {
			return summary, err
		}
		log, summary, err = s.summaryOf(ctx, id) // The last attempt may have undone the steps.
	}
	if err != nil || !summary.Unsettled() {
		return summary, err
	}
	err = s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.lockIfUnchanged(ctx, c, log.Instance); err != nil {
			return err
		}
		skip := s.rewriteSQL("UPDATE {p}state_inst SET status = ?, gmt_end = COALESCE(gmt_end, ?) WHERE id = ? AND machine_inst_id = ?")
		for _, r := range unsettledRows(log, &summary) {
			if _, err := c.ExecContext(ctx, skip, string(machine.Skipped), s.formatTime(time.Now()), r.ID, id); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return summary, fmt.Errorf("saga log: settle %s: %w", id, err)
	}
	return summary, nil
}

// unsettledRows returns the rows that make a saga unsettled. The log does not always link a wait to its signal, so an
// uncovered signal stands for all received signals of its name.
func unsettledRows(log *machine.Log, s *Summary) (rows []*machine.Row) {
	if len(s.StepsInDoubt) > 0 {
		rows = history.New(log.Rows).InDoubt()
	}
	for _, r := range log.Rows {
		uncovered := r.Status == machine.Succeeded && slices.ContainsFunc(s.UncoveredSignals, func(u Signal) bool { return u.Name == r.Name })
		if history.Kind(r.Type) == history.Signal && (r.Status == machine.Running || uncovered) {
			rows = append(rows, r)
		}
	}
	return rows
}

func (s *SQL) summaryOf(ctx context.Context, id string) (*machine.Log, Summary, error) {
	log, err := s.Load(ctx, id)
	if err != nil {
		return nil, Summary{}, err
	}
	d, err := s.newDefinitionCache().of(ctx, log.Instance)
	if err != nil {
		return nil, Summary{}, err
	}
	summary, _, err := Filter{}.summarize(ctx, s, log, d)
	return log, summary, err
}

// withoutUnsettled returns those of at most purgeChunkSize ended sagas that are not unsettled, and have no unsettled
// nested saga.
func (s *SQL) withoutUnsettled(ctx context.Context, ids []string) (settled []string, err error) {
	// Most sagas have neither a signal, a step in doubt nor a nested saga, and need not be loaded.
	var candidates []string
	err = s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.preferIndexes(ctx, c); err != nil {
			return err
		}
		in, args := ownsql.InList(ids)
		query := "SELECT machine_inst_id FROM {p}state_inst WHERE machine_inst_id IN " + in + " AND (type IN (?, ?) OR status = ?)"
		args = append(args, string(history.Signal), string(history.Child), string(machine.Unknown))
		candidates, err = scanStrings(c.QueryContext(ctx, s.rewriteSQL(query), args...))
		return err
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(candidates)
	logs, err := s.loadAll(ctx, slices.Compact(candidates), true /* skipUnreadable */)
	if err != nil {
		return nil, err
	}
	settled = slices.Clone(ids)
	definitions := s.newDefinitionCache()
	for _, log := range logs {
		unsettled, err := s.hasUnsettled(ctx, definitions, log)
		if err != nil {
			return nil, err
		}
		if unsettled {
			settled = slices.DeleteFunc(settled, func(id string) bool { return id == log.Instance.ID })
		}
	}
	return settled, nil
}

// hasUnsettled reports whether a saga, or a saga nested in it, is unsettled.
func (s *SQL) hasUnsettled(ctx context.Context, definitions definitionCache, log *machine.Log) (bool, error) {
	d, err := definitions.of(ctx, log.Instance)
	if err != nil || d.Type != Code {
		return false, err
	}
	summary, _, err := Filter{}.summarize(ctx, s, log, d)
	if err != nil || summary.Unsettled() {
		return summary.Unsettled(), err
	}
	for _, r := range log.Rows {
		if history.Kind(r.Type) != history.Child || r.IsCompensation() {
			continue
		}
		ids, err := s.Children(ctx, r.InstanceID+":"+r.ID)
		if err != nil {
			return false, err
		}
		nested, err := s.loadAll(ctx, ids, true /* skipUnreadable */)
		if err != nil {
			return false, err
		}
		for _, log := range nested {
			if unsettled, err := s.hasUnsettled(ctx, definitions, log); unsettled || err != nil {
				return unsettled, err
			}
		}
	}
	return false, nil
}
