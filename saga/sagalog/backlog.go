package sagalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file counts unfinished work in the saga log, for metrics and tools.

// Backlog counts the work in a saga log that is waiting for an engine. Each time field is zero if the corresponding
// count is zero.
type Backlog struct {
	// Unowned counts the running sagas that no node is executing: their node's lease has expired, their node has
	// released them, or they have no owner at all.
	Unowned int
	// UnownedSince is the time since which the longest-waiting of the Unowned sagas has had no live owner.
	UnownedSince time.Time
	// Orphaned counts the Unowned sagas that have no owner row at all. Qiao releases up to 0.5.0 could delete that row
	// by mistake.
	Orphaned int
	// OwnerGoneSince is like UnownedSince, but ignores orphans. It covers only the sagas whose node's lease has expired
	// or whose node has released them.
	OwnerGoneSince time.Time
	// Unreported counts the finished sagas whose outcome the coordinator has not acknowledged. The acknowledgement
	// normally takes a second.
	Unreported int
	// UnreportedSince is the earliest end time of the Unreported sagas, or of a sample if there are many. It ignores
	// the sagas counted in FailedAfterSuccess.
	UnreportedSince time.Time
	// FailedAfterSuccess counts the Unreported sagas that succeeded and whose later compensation failed. Their
	// "unreported" notices also schedule the engines' retries, so these notices stay in the log even after the
	// coordinator has acknowledged the outcome.
	FailedAfterSuccess int
	// UndoRequests counts the sagas that have a pending request to undo them.
	UndoRequests int
}

// ReadBacklog returns the same counts as SQL.Backlog without an open store. It is intended for tools: it only reads,
// and does not take the lease of cfg.Node.
func ReadBacklog(ctx context.Context, cfg Config) (Backlog, error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return Backlog{}, err
	}
	return s.Backlog(ctx)
}

// CountHalfUndone counts the sagas whose last compensation failed, and returns the id of one of them as an example. It
// scans all instances, so it is intended for tools only.
func CountHalfUndone(ctx context.Context, cfg Config) (count int, example string, err error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return 0, "", err
	}
	const query = "SELECT COUNT(*) AS sagas, MIN(id) AS example FROM {p}state_machine_inst " +
		"WHERE parent_id IS NULL AND is_running = ? AND compensation_status IN (?, ?)"
	args := []any{false, string(machine.Failed), string(machine.Unknown)}
	err = s.forEachRow(ctx, query, args, func(r *record) error {
		count = int(r.number("sagas"))
		example = r.text("example")
		return nil
	})
	if err != nil {
		return 0, "", fmt.Errorf("saga log: count the sagas that are half undone: %w", err)
	}
	return count, example, nil
}

// Backlog implements NoticeBoard.
func (s *SQL) Backlog(ctx context.Context) (b Backlog, err error) {
	b.Unowned, b.UnownedSince, err = s.countUnowned(ctx)
	if err != nil {
		return b, fmt.Errorf("saga log: count the sagas of silent nodes: %w", err)
	}
	b.OwnerGoneSince = b.UnownedSince
	orphans, err := s.findOrphans(ctx)
	if err != nil {
		return b, fmt.Errorf("saga log: count the sagas without an owner: %w", err)
	}
	for _, i := range orphans {
		b.Unowned++
		b.Orphaned++
		if b.UnownedSince.IsZero() || i.Updated.Before(b.UnownedSince) {
			b.UnownedSince = i.Updated
		}
	}
	requested, err := s.instancesWithNotice(ctx, machine.UndoRequested, machine.TimedOut)
	if err != nil {
		return b, err
	}
	b.UndoRequests = len(requested)
	err = s.countUnreported(ctx, &b)
	return b, err
}

// countUnreported sets b.Unreported, b.UnreportedSince and b.FailedAfterSuccess. An outage of the coordinator can leave
// a very large number of notices. So the function stops reading instances once it has a sample of purgeChunkSize sagas for
// UnreportedSince.
func (s *SQL) countUnreported(ctx context.Context, b *Backlog) error {
	ids, err := s.instancesWithNotice(ctx, machine.Unreported)
	if err != nil {
		return err
	}
	b.Unreported = len(ids)
	instancesRead := 0
	for chunk := range slices.Chunk(ids, purgeChunkSize) {
		instances, err := s.Instances(ctx, chunk)
		if err != nil {
			return err
		}
		for _, i := range instances {
			undoFailed := i.Compensation != "" && i.Compensation != machine.Succeeded
			switch {
			case i.Status == machine.Succeeded && undoFailed:
				b.FailedAfterSuccess++
			case !i.Live && (b.UnreportedSince.IsZero() || i.Ended.Before(b.UnreportedSince)):
				b.UnreportedSince = i.Ended
			}
		}
		instancesRead += len(chunk)
		if instancesRead-b.FailedAfterSuccess >= purgeChunkSize {
			break
		}
	}
	return nil
}

// countUnowned counts the running sagas that belong to a node with an expired lease, including the placeholders that
// own released sagas. since is the earliest time at which one of these nodes was last known to hold its sagas.
func (s *SQL) countUnowned(ctx context.Context) (count int, since time.Time, err error) {
	// When another node takes over the sagas of a dead node, it sets the dead node's
	// alive_until to the constant takenOver, and stores the time of the takeover in
	// the epoch column. The query then uses that time instead.
	nodes, err := s.readNodes(ctx, fmt.Sprintf("SELECT node, CASE WHEN alive_until = %d THEN epoch ELSE alive_until END AS alive_until "+
		"FROM qiao_saga_node WHERE alive_until < ?", takenOver), time.Now().UnixMilli())
	if err != nil {
		return 0, since, err
	}
	lastAliveByNode := map[string]time.Time{}
	var names []string
	for _, n := range nodes {
		lastAliveByNode[n.node] = time.UnixMilli(n.aliveUntil)
		names = append(names, n.node)
	}
	for chunk := range slices.Chunk(names, purgeChunkSize) {
		in, args := ownsql.InList(chunk)
		query := "SELECT o.node, COUNT(*) AS sagas FROM qiao_saga_owner o" + s.joinInstances() +
			" WHERE o.node IN " + in + " AND i.is_running = ? GROUP BY o.node"
		err := s.forEachRow(ctx, query, append(args, true), func(r *record) error {
			count += int(r.number("sagas"))
			if at := lastAliveByNode[r.text("node")]; since.IsZero() || at.Before(since) {
				since = at
			}
			return nil
		})
		if err != nil {
			return 0, time.Time{}, err
		}
	}
	return count, since, nil
}
