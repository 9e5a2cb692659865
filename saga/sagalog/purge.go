package sagalog

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file deletes old data from the saga log.

// purgeChunkSize is the number of instances that one transaction deletes, not counting nested instances. It is also the
// number of keys in one IN list. With 200 or more keys, MySQL plans a query from average statistics, and these are
// skewed because all NULLs in parent_id count as one frequent value.
const purgeChunkSize = 150

// purgePage is the number of instances that one query of Purge examines.
const purgePage = 10 * purgeChunkSize

// reportDelay is how long an "unreported" notice may remain after the saga's outcome
// was reported to the coordinator. A more recent notice therefore does not tell
// Purge whether the coordinator still needs the instance.
const reportDelay = time.Minute

// Purge deletes the instances that ended before the given time, with all their rows and nested instances. It returns
// the number of deleted instances, not counting nested ones.
//
// Purge keeps an instance in these cases:
//   - It failed half-way and is not undone, so an operator may still have to repair it.
//   - Its outcome has not been reported to the coordinator, or a request to undo it is pending.
//     These two cases are checked only if the given time is more than a minute in the past.
//   - Its compensation is being retried.
//   - Its unread signals have not yet been passed to their handler.
//   - It, or a saga nested in it, is unsettled. See [SQL.Settle].
//
// Purge also deletes the nodes that own no saga and whose last heartbeat is both before the given time and more than
// one day old.
func (s *SQL) Purge(ctx context.Context, before time.Time) (deleted int, err error) {
	deleted, err = s.purgeInstances(ctx, before)
	if err != nil {
		return deleted, fmt.Errorf("saga log: delete old instances: %w", err)
	}
	if err := s.purgeMovedSignals(ctx, before); err != nil {
		return deleted, fmt.Errorf("saga log: delete old signals: %w", err)
	}
	if err := s.purgeNodes(ctx, before); err != nil && !sqlerr.Denied(err) {
		// A missing privilege is not an error, because no other operation needs DELETE on that table.
		return deleted, fmt.Errorf("saga log: delete old nodes: %w", err)
	}
	return deleted, nil
}

func (s *SQL) purgeInstances(ctx context.Context, before time.Time) (deleted int, err error) {
	var keep []string
	if time.Since(before) > reportDelay {
		keep, err = s.instancesWithNotice(ctx, machine.Unreported, machine.UndoRequested)
		if err != nil {
			return 0, err
		}
	}
	pending, err := s.instancesWithPendingWork(ctx)
	if err != nil {
		return 0, err
	}
	keep = append(keep, pending...)

	slices.Sort(keep)
	// isOld is 1 for a top-level saga that ended before the given time, and that was
	// undone, has succeeded, or has failed without any effect. It is a CASE
	// expression so that no database tries to use an index other than the primary
	// key.
	isOld := `CASE WHEN parent_id IS NULL AND is_running = ` + s.falseLiteral() + ` AND gmt_end < ?
		AND (compensation_status = ? OR compensation_status IS NULL AND status IN (?, ?)) THEN 1 ELSE 0 END`
	args := []any{s.formatTime(before), string(machine.Succeeded), string(machine.Succeeded), string(machine.Failed)}
	pageQuery := fmt.Sprintf("SELECT id, %s AS is_old FROM {p}state_machine_inst WHERE id > ? ORDER BY id LIMIT %d", isOld, purgePage)
	last := "" // the id of the last instance that was examined
	for {
		var ids []string
		pageHasRows := false
		err := s.forEachRow(ctx, pageQuery, append(args, last), func(r *record) error {
			last = r.text("id")
			pageHasRows = true
			_, kept := slices.BinarySearch(keep, last)
			if r.flag("is_old") && !kept {
				ids = append(ids, last)
			}
			return nil
		})
		if err != nil {
			return deleted, err
		}
		if !pageHasRows {
			return deleted, nil
		}
		for chunk := range slices.Chunk(ids, purgeChunkSize) {
			settled, err := s.withoutUnsettled(ctx, chunk)
			if err != nil {
				return deleted, err
			}
			if len(settled) == 0 {
				continue
			}
			n, err := s.deleteIf(ctx, settled, isOld+" = 1", args)
			if err != nil {
				return deleted, err
			}
			deleted += n
		}
	}
}

// instancesWithPendingWork returns the ids of the finished instances that still have pending work: their compensation is being
// retried, or their unread signals are waiting for the handler. The result also includes all sagas that these instances
// are nested in.
func (s *SQL) instancesWithPendingWork(ctx context.Context) ([]string, error) {
	ids, err := s.instancesWithNotice(ctx, machine.RetryUndo, machine.CheckSignals)
	if err != nil {
		return nil, err
	}
	// The loop appends the parents to ids, so it also finds the parents of the parents.
	for examined := 0; examined < len(ids); {
		chunk := ids[examined:min(examined+purgeChunkSize, len(ids))]
		examined += len(chunk)
		in, args := ownsql.InList(chunk)
		parents, err := s.queryStrings(ctx, "SELECT parent_id FROM {p}state_machine_inst WHERE parent_id IS NOT NULL AND id IN "+in, args...)
		if err != nil {
			return nil, err
		}
		for _, parent := range parents { // parent_id has the form "instance:row".
			ids = append(ids, parent[:max(strings.LastIndexByte(parent, ':'), 0)])
		}
	}
	return ids, nil
}

// Prune implements Pruner. It deletes those of the given instances that are nested,
// have ended and were undone.
func (s *SQL) Prune(ctx context.Context, ids []string) error {
	undone := "parent_id IS NOT NULL AND is_running = " + s.falseLiteral() + " AND compensation_status = ?"
	for chunk := range slices.Chunk(ids, purgeChunkSize) {
		if _, err := s.deleteIf(ctx, chunk, undone, []any{string(machine.Succeeded)}); err != nil {
			return fmt.Errorf("saga log: delete undone instances: %w", err)
		}
	}
	return nil
}

// deleteIf locks the given instances, and deletes each instance that still meets the condition, with its nested
// instances. The condition is checked again because an instance may have been resumed since it was selected.
func (s *SQL) deleteIf(ctx context.Context, ids []string, condition string, args []any) (deleted int, err error) {
	err = s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.preferIndexes(ctx, c); err != nil {
			return err
		}
		in, keys := ownsql.InList(ids)
		query := s.rewriteSQL("SELECT id FROM {p}state_machine_inst WHERE id IN " + in + " AND " + condition + s.dialect.ForUpdate())
		remaining, err := scanStrings(c.QueryContext(ctx, query, append(keys, args...)...))
		deleted = len(remaining)
		if err != nil {
			return err
		}
		for len(remaining) > 0 {
			remaining, err = s.deleteInstances(ctx, c, remaining)
			if err != nil {
				return err
			}
		}
		return nil
	})
	return deleted, err
}

// preferIndexes makes the rest of a transaction look rows up by their keys. Without fresh statistics, PostgreSQL expects a
// list of keys to match most rows, and would scan the table.
func (s *SQL) preferIndexes(ctx context.Context, c *sql.Conn) error {
	if s.dialect != postgresql {
		return nil
	}
	_, err := c.ExecContext(ctx, "SET LOCAL enable_seqscan = off")
	return err
}

// falseLiteral returns the SQL literal for false in the column is_running.
func (s *SQL) falseLiteral() string {
	if s.dialect == postgresql {
		return "FALSE"
	}
	return "0"
}

// deleteInstances deletes the first purgeChunkSize instances of ids, with their step
// rows, their owner rows, and the overflow rows that hold oversized variables. It
// returns the ids that remain to be deleted: the instances nested in the deleted
// ones, and the rest of ids.
func (s *SQL) deleteInstances(ctx context.Context, c *sql.Conn, ids []string) (rest []string, err error) {
	n := min(len(ids), purgeChunkSize)
	in, args := ownsql.InList(ids[:n])
	nested, err := s.nestedInstances(ctx, c, ids[:n])
	if err != nil {
		return nil, err
	}
	overflowIDs := make([]any, n)
	for i, id := range args {
		overflowIDs[i] = id.(string) + overflowSuffix
	}
	deletions := []struct {
		from string
		args []any
	}{
		{"{p}state_inst WHERE machine_inst_id", args},
		{"{p}state_inst WHERE machine_inst_id", overflowIDs},
		{"qiao_saga_owner WHERE machine_inst_id", args},
		{"{p}state_machine_inst WHERE id", args},
	}
	for _, d := range deletions {
		if _, err := c.ExecContext(ctx, s.rewriteSQL("DELETE FROM "+d.from+" IN "+in), d.args...); err != nil {
			return nil, err
		}
	}
	return append(nested, ids[n:]...), nil
}

// nestedInstances returns the ids of the instances that steps of the given instances have started. It reads the
// possible parent ids first and then looks them up, because a database may execute a join on a computed key as a table
// scan.
func (s *SQL) nestedInstances(ctx context.Context, c *sql.Conn, ids []string) (nested []string, err error) {
	key := "machine_inst_id || ':' || id"
	if s.dialect == mysql {
		key = "CONCAT(machine_inst_id, ':', id)"
	}
	in, args := ownsql.InList(ids)
	parents, err := scanStrings(c.QueryContext(ctx, s.rewriteSQL("SELECT "+key+" FROM {p}state_inst WHERE machine_inst_id IN "+in), args...))
	if err != nil {
		return nil, err
	}
	for chunk := range slices.Chunk(parents, purgeChunkSize) {
		in, args := ownsql.InList(chunk)
		found, err := scanStrings(c.QueryContext(ctx, s.rewriteSQL("SELECT id FROM {p}state_machine_inst WHERE parent_id IN "+in), args...))
		if err != nil {
			return nil, err
		}
		nested = append(nested, found...)
	}
	return nested, nil
}

// nodeGrace is the minimum time for which a node's row is kept after its last heartbeat. The node may only be
// disconnected, and the deletion of its row would fence it off.
const nodeGrace = 24 * time.Hour

// purgeNodes deletes the nodes that own no saga and have sent no heartbeat since the given time, nor within nodeGrace.
func (s *SQL) purgeNodes(ctx context.Context, before time.Time) error {
	// When another node takes over a node's sagas, it overwrites the last heartbeat
	// (alive_until) with the constant takenOver. The column epoch then normally
	// holds the time of the takeover, which is used instead. An epoch below this
	// constant is only a counter. It is replaced with the current time, so the
	// node's grace period starts with this call.
	const minTimestampEpoch = 1 << 32
	now := time.Now()
	cutoff := min(before.UnixMilli(), now.Add(-nodeGrace).UnixMilli())
	type silentNode struct {
		name         string
		epoch, until int64
	}
	var nodes []silentNode
	query := "SELECT node, epoch, alive_until FROM qiao_saga_node n WHERE alive_until < ? AND (alive_until <> ? OR epoch < ?)" +
		" AND NOT EXISTS (SELECT 1 FROM qiao_saga_owner o WHERE " + s.equal("o.node", "n.node") + ")"
	err := s.forEachRow(ctx, query, []any{cutoff, takenOver, cutoff}, func(r *record) error {
		nodes = append(nodes, silentNode{r.text("node"), r.number("epoch"), r.number("alive_until")})
		return nil
	})
	if err != nil {
		return err
	}
	for _, n := range nodes { // Handle the nodes one by one, to avoid locking the row of a live node.
		statement := "DELETE FROM qiao_saga_node"
		args := []any{}
		if n.until == takenOver && n.epoch < minTimestampEpoch {
			statement = "UPDATE qiao_saga_node SET epoch = ?"
			args = []any{now.UnixMilli()}
		}
		err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
			// Every transaction that assigns an instance to the node locks this row, so the next statement sees all of
			// the node's instances.
			_, err := scanStrings(c.QueryContext(ctx, s.rewriteSQL("SELECT node FROM qiao_saga_node WHERE node = ?"+s.dialect.ForUpdate()), n.name))
			if err != nil {
				return err
			}
			_, err = c.ExecContext(ctx, s.rewriteSQL(statement+" WHERE node = ? AND epoch = ? AND alive_until = ?"+
				" AND NOT EXISTS (SELECT 1 FROM qiao_saga_owner o WHERE o.node = ?)"), append(args, n.name, n.epoch, n.until, n.name)...)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
