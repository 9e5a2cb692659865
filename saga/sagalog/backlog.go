package sagalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
)

// Backlog is the work in a log that waits for an engine. A time is zero if its count is.
type Backlog struct {
	// Unowned counts the running sagas that no node runs: their node is silent or has released them, or they have no
	// owner at all. UnownedSince is the earliest time at which a node is last known to have held one of them.
	Unowned      int
	UnownedSince time.Time
	// Orphaned counts those of Unowned that have no owner at all, which releases up to 0.5.0 could cause.
	Orphaned int
	// OwnerGoneSince is UnownedSince without the orphans: it covers only the sagas whose node is silent or has released them.
	OwnerGoneSince time.Time
	// Unreported counts the ends that the coordinator has not acknowledged, which normally takes a second.
	// UnreportedSince is the first of them, or of a sample. It leaves out the sagas of FailedAfterSuccess.
	Unreported      int
	UnreportedSince time.Time
	// FailedAfterSuccess counts those of Unreported that had succeeded, and whose undo has then failed. Their notices also
	// schedule the engines' retries, so they stay in the log even when the coordinator has acknowledged the end.
	FailedAfterSuccess int
	// UndoRequests counts the requests to undo that are not yet carried out.
	UndoRequests int
}

// ReadBacklog is SQL.Backlog for tools. It only reads, and does not join cfg.Node.
func ReadBacklog(ctx context.Context, cfg Config) (Backlog, error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return Backlog{}, err
	}
	return s.Backlog(ctx)
}

// CountHalfUndone counts the sagas whose last compensation has failed, and returns the id of one. It is for tools, as it
// scans all instances.
func CountHalfUndone(ctx context.Context, cfg Config) (count int, example string, err error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return 0, "", err
	}
	err = s.each(ctx, "SELECT COUNT(*) AS sagas, MIN(id) AS example FROM {p}state_machine_inst "+
		"WHERE parent_id IS NULL AND is_running = ? AND compensation_status IN (?, ?)",
		[]any{false, string(machine.Failed), string(machine.Unknown)}, func(r *record) error {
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
	requested, err := s.noticed(ctx, machine.UndoRequested, machine.TimedOut)
	if err != nil {
		return b, err
	}
	b.UndoRequests = len(requested)
	err = s.countUnreported(ctx, &b)
	return b, err
}

// countUnreported sets Unreported, UnreportedSince and FailedAfterSuccess. A coordinator's outage can leave very many
// notices, so it reads instances only until it has a full sample for UnreportedSince.
func (s *SQL) countUnreported(ctx context.Context, b *Backlog) error {
	ids, err := s.noticed(ctx, machine.Unreported)
	if err != nil {
		return err
	}
	b.Unreported = len(ids)
	read := 0
	for chunk := range slices.Chunk(ids, purgeChunk) {
		instances, err := s.Instances(ctx, chunk)
		if err != nil {
			return err
		}
		for _, i := range instances {
			switch {
			case i.Status == machine.Succeeded && i.Compensation != "" && i.Compensation != machine.Succeeded:
				b.FailedAfterSuccess++
			case !i.Live && (b.UnreportedSince.IsZero() || i.Ended.Before(b.UnreportedSince)):
				b.UnreportedSince = i.Ended
			}
		}
		read += len(chunk)
		if read-b.FailedAfterSuccess >= purgeChunk {
			break
		}
	}
	return nil
}

func (s *SQL) countUnowned(ctx context.Context) (count int, since time.Time, err error) {
	// The epoch of a node that was taken over is the time of that.
	nodes, err := s.readNodes(ctx, fmt.Sprintf("SELECT node, CASE WHEN alive_until = %d THEN epoch ELSE alive_until END AS alive_until "+
		"FROM qiao_saga_node WHERE alive_until < ?", takenOver), time.Now().UnixMilli())
	if err != nil {
		return 0, since, err
	}
	byName := map[string]time.Time{}
	var names []string
	for _, n := range nodes {
		byName[n.node] = time.UnixMilli(n.until)
		names = append(names, n.node)
	}
	for some := range slices.Chunk(names, purgeChunk) {
		in, args := inList(some)
		err := s.each(ctx, "SELECT o.node, COUNT(*) AS sagas FROM qiao_saga_owner o JOIN {p}state_machine_inst i ON i.id = o.machine_inst_id "+
			"WHERE o.node IN "+in+" AND i.is_running = ? GROUP BY o.node", append(args, true), func(r *record) error {
			count += int(r.number("sagas"))
			if at := byName[r.text("node")]; since.IsZero() || at.Before(since) {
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
