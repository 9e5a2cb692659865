package sagalog

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
)

// purgeChunk is how many instances one transaction deletes, those inside them not counted, and how many keys one
// statement lists. From 200 keys on, MySQL plans by averages, for which all NULLs of parent_id are one frequent value.
const purgeChunk = 150

// purgePage is how many instances one statement looks at.
const purgePage = 10 * purgeChunk

// reportDelay is how long the notice of an end may outlast its report. Purge cannot tell from a younger notice whether
// the coordinator still needs the instance.
const reportDelay = time.Minute

// Purge deletes the instances that ended before a time, with all that the log has of them, and returns how many there
// were. Instances inside others go with these. What an operator may still have to repair stays: an instance that has
// failed half-way and is not undone. So does one whose end the coordinator has not heard of, or for which
// an undo is being retried or a handler of unread signals is pending. It also deletes the nodes
// that own nothing and whose last heartbeat is older than both that time and one day.
func (s *SQL) Purge(ctx context.Context, before time.Time) (deleted int, err error) {
	if deleted, err = s.purgeInstances(ctx, before); err != nil {
		return deleted, fmt.Errorf("saga log: delete old instances: %w", err)
	}
	if err := s.purgeEarlySignals(ctx, before); err != nil {
		return deleted, fmt.Errorf("saga log: delete old signals: %w", err)
	}
	if err := s.purgeNodes(ctx, before); err != nil && !sqlerr.Denied(err) { // nothing else needs DELETE on that table
		return deleted, fmt.Errorf("saga log: delete old nodes: %w", err)
	}
	return deleted, nil
}

func (s *SQL) purgeInstances(ctx context.Context, before time.Time) (deleted int, err error) {
	var keep []string
	if time.Since(before) > reportDelay {
		keep, err = s.noticed(ctx, machine.Unreported, machine.UndoRequested)
		if err != nil {
			return 0, err
		}
	}
	followedUp, err := s.followedUp(ctx)
	if err != nil {
		return 0, err
	}
	keep = append(keep, followedUp...)
	slices.Sort(keep)
	// As a CASE, the condition tempts no database to read by another index than the primary key.
	old := `CASE WHEN parent_id IS NULL AND is_running = ` + s.falseLiteral() + ` AND gmt_end < ?
		AND (compensation_status = ? OR compensation_status IS NULL AND status IN (?, ?)) THEN 1 ELSE 0 END`
	args := []any{s.stamp(before), string(machine.Succeeded), string(machine.Succeeded), string(machine.Failed)}
	page := fmt.Sprintf("SELECT id, %s AS is_old FROM {p}state_machine_inst WHERE id > ? ORDER BY id LIMIT %d", old, purgePage)
	for last, more := "", true; more; {
		var ids []string
		more = false
		err := s.each(ctx, page, append(args, last), func(r *record) error {
			last = r.text("id")
			more = true
			if _, kept := slices.BinarySearch(keep, last); r.flag("is_old") && !kept {
				ids = append(ids, last)
			}
			return nil
		})
		if err != nil {
			return deleted, err
		}
		for some := range slices.Chunk(ids, purgeChunk) {
			n, err := s.deleteIf(ctx, some, old+" = 1", args)
			if err != nil {
				return deleted, err
			}
			deleted += n
		}
	}
	return deleted, nil
}

// followedUp returns the instances whose undo is being retried or whose unread signals wait for their handler, together with
// the sagas that they are nested in.
func (s *SQL) followedUp(ctx context.Context) ([]string, error) {
	ids, err := s.noticed(ctx, machine.RetryUndo, machine.CheckSignals)
	if err != nil {
		return nil, err
	}
	for done := 0; done < len(ids); {
		some := ids[done:min(done+purgeChunk, len(ids))]
		done += len(some)
		in, args := inList(some)
		parents, err := s.column(ctx, "SELECT parent_id FROM {p}state_machine_inst WHERE parent_id IS NOT NULL AND id IN "+in, args...)
		if err != nil {
			return nil, err
		}
		for _, parent := range parents { // "instance:row"
			ids = append(ids, parent[:max(strings.LastIndexByte(parent, ':'), 0)])
		}
	}
	return ids, nil
}

// Prune implements Pruner.
func (s *SQL) Prune(ctx context.Context, ids []string) error {
	undone := "parent_id IS NOT NULL AND is_running = " + s.falseLiteral() + " AND compensation_status = ?"
	for some := range slices.Chunk(ids, purgeChunk) {
		if _, err := s.deleteIf(ctx, some, undone, []any{string(machine.Succeeded)}); err != nil {
			return fmt.Errorf("saga log: delete undone instances: %w", err)
		}
	}
	return nil
}

// deleteIf deletes the instances that still meet a condition once they are locked: somebody may have continued one.
func (s *SQL) deleteIf(ctx context.Context, ids []string, condition string, args []any) (deleted int, err error) {
	err = s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if s.dialect == postgresql { // without fresh statistics it expects a list of keys to match most rows
			if _, err := c.ExecContext(ctx, "SET LOCAL enable_seqscan = off"); err != nil {
				return err
			}
		}
		in, keys := inList(ids)
		ids, err := scanStrings(c.QueryContext(ctx, s.q("SELECT id FROM {p}state_machine_inst WHERE id IN "+in+" AND "+condition+s.forUpdate()),
			append(keys, args...)...))
		deleted = len(ids)
		for err == nil && len(ids) > 0 {
			ids, err = s.deleteInstances(ctx, c, ids)
		}
		return err
	})
	return deleted, err
}

// falseLiteral is false as the column is_running has it.
func (s *SQL) falseLiteral() string {
	if s.dialect == postgresql {
		return "FALSE"
	}
	return "0"
}

// deleteInstances deletes some of them, and returns the rest with those inside the deleted.
func (s *SQL) deleteInstances(ctx context.Context, c *sql.Conn, ids []string) (rest []string, err error) {
	n := min(len(ids), purgeChunk)
	in, args := inList(ids[:n])
	inside, err := s.nestedInstances(ctx, c, ids[:n])
	if err != nil {
		return nil, err
	}
	ends := make([]any, n)
	for i, id := range args {
		ends[i] = id.(string) + overflowSuffix
	}
	for _, d := range []struct {
		from string
		args []any
	}{
		{"{p}state_inst WHERE machine_inst_id", args}, {"{p}state_inst WHERE machine_inst_id", ends},
		{"qiao_saga_owner WHERE machine_inst_id", args}, {"{p}state_machine_inst WHERE id", args},
	} {
		if _, err := c.ExecContext(ctx, s.q("DELETE FROM "+d.from+" IN "+in), d.args...); err != nil {
			return nil, err
		}
	}
	return append(inside, ids[n:]...), nil
}

// nestedInstances returns the instances that the runs of some others have started. It lists their keys itself, since
// a database may answer a join on a computed key with a scan.
func (s *SQL) nestedInstances(ctx context.Context, c *sql.Conn, ids []string) (inside []string, err error) {
	key := "machine_inst_id || ':' || id"
	if s.dialect == mysql {
		key = "CONCAT(machine_inst_id, ':', id)"
	}
	in, args := inList(ids)
	parents, err := scanStrings(c.QueryContext(ctx, s.q("SELECT "+key+" FROM {p}state_inst WHERE machine_inst_id IN "+in), args...))
	if err != nil {
		return nil, err
	}
	for some := range slices.Chunk(parents, purgeChunk) {
		in, args := inList(some)
		found, err := scanStrings(c.QueryContext(ctx, s.q("SELECT id FROM {p}state_machine_inst WHERE parent_id IN "+in), args...))
		if err != nil {
			return nil, err
		}
		inside = append(inside, found...)
	}
	return inside, nil
}

// nodeGrace is how long a silent node keeps its row at least. It may only be cut off, and processes of earlier releases
// cannot come back without the row.
const nodeGrace = 24 * time.Hour

// purgeNodes deletes the nodes that own nothing and have been silent since a time.
func (s *SQL) purgeNodes(ctx context.Context, before time.Time) error {
	const idle = " AND NOT EXISTS (SELECT 1 FROM qiao_saga_owner o WHERE o.node = qiao_saga_node.node)"
	// The epoch of a node that was taken over is the time of that. Where it is a mere count, the time begins now.
	const counts = 1 << 32
	now := time.Now()
	limit := min(before.UnixMilli(), now.Add(-nodeGrace).UnixMilli())
	type silentNode struct {
		name         string
		epoch, until int64
	}
	var nodes []silentNode
	err := s.each(ctx, "SELECT node, epoch, alive_until FROM qiao_saga_node WHERE alive_until < ? AND (alive_until <> ? OR epoch < ?)"+idle,
		[]any{limit, takenOver, limit}, func(r *record) error {
			nodes = append(nodes, silentNode{r.text("node"), r.number("epoch"), r.number("alive_until")})
			return nil
		})
	if err != nil {
		return err
	}
	for _, n := range nodes { // one by one, so as to lock no row of a live node
		statement, args := "DELETE FROM qiao_saga_node", []any{}
		if n.until == takenOver && n.epoch < counts {
			statement, args = "UPDATE qiao_saga_node SET epoch = ?", []any{now.UnixMilli()}
		}
		err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
			// Whoever gives the node an instance holds this lock, so the next statement sees all that it owns.
			_, err := scanStrings(c.QueryContext(ctx, s.q("SELECT node FROM qiao_saga_node WHERE node = ?"+s.forUpdate()), n.name))
			if err == nil {
				_, err = c.ExecContext(ctx, s.q(statement+" WHERE node = ? AND epoch = ? AND alive_until = ?"+idle),
					append(args, n.name, n.epoch, n.until)...)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
