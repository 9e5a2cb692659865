package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
)

// join raises the node's epoch, which fences off an older process.
func (s *SQL) join(ctx context.Context) error {
	return s.beginEpoch(ctx, func(int64) error { return nil })
}

// takenOver is the alive_until of a node that another one has taken over from, until a process joins under its name.
const takenOver = 0

// Return implements Returning.
func (s *SQL) Return(ctx context.Context) error {
	err := s.beginEpoch(ctx, func(aliveUntil int64) error {
		if aliveUntil != takenOver && !slices.Contains(s.unconfirmedLeases, aliveUntil) {
			return ErrFenced
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("saga log: node %s: %w", s.cfg.Node, err)
	}
	return nil
}

// beginEpoch begins a new epoch of the node, unless may refuses its present lease.
func (s *SQL) beginEpoch(ctx context.Context, may func(aliveUntil int64) error) error {
	var epoch, until int64
	err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		err := c.QueryRowContext(ctx, s.q("SELECT epoch, alive_until FROM qiao_saga_node WHERE node = ?"+s.forUpdate()), s.cfg.Node).Scan(&epoch, &until)
		if errors.Is(err, sql.ErrNoRows) {
			epoch = firstEpoch()
			until = s.aliveUntil()
			s.unconfirmedLeases = append(s.unconfirmedLeases, until)
			_, err = c.ExecContext(ctx, s.q("INSERT INTO qiao_saga_node (node, epoch, alive_until) VALUES (?, ?, ?)"), s.cfg.Node, epoch, until)
			return err
		}
		if err == nil {
			err = may(until)
		}
		if err != nil {
			return err
		}
		epoch = nextEpoch(epoch)
		until = s.aliveUntil()
		s.unconfirmedLeases = append(s.unconfirmedLeases, until)
		_, err = c.ExecContext(ctx, s.q("UPDATE qiao_saga_node SET epoch = ?, alive_until = ? WHERE node = ?"), epoch, until, s.cfg.Node)
		return err
	})
	if err == nil {
		s.epoch.Store(epoch)
		s.unconfirmedLeases = nil
	}
	return err
}

func (s *SQL) aliveUntil() int64 { return time.Now().Add(s.cfg.Lease).UnixMilli() }

// renewLease renews the lease. If that fails the lease runs out, and another node
// may take over: the epoch then keeps this one from writing.
func (s *SQL) renewLease(ctx context.Context) {
	ticker := time.NewTicker(s.cfg.Lease / 3)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			_ = s.submit(ctx, request{heartbeat: true})
		}
	}
}

// Adopt implements Store.
func (s *SQL) Adopt(ctx context.Context) ([]*machine.Log, error) {
	ids, locked, err := s.adopt(ctx)
	if err != nil {
		return nil, fmt.Errorf("saga log: take over from nodes that have died: %w", err)
	}
	adopted, err := s.loadListed(ctx, ids, s.ownedIDs)
	if err != nil {
		return nil, err
	}
	if ids, err = s.releasedByOthers(ctx); err != nil {
		return nil, err
	}
	released, err := s.loadListed(ctx, ids, s.releasedByOthers)
	if err == nil && len(locked) > 0 {
		err = fmt.Errorf("saga log: take over from %s: %w", strings.Join(locked, ", "), ErrNodeLocked)
	}
	return append(adopted, released...), err
}

// AdoptOnly implements Selective.
func (s *SQL) AdoptOnly(able func(ctx context.Context, definition string) bool) {
	s.canRun.Store(&able)
}

// expiredNode is another node whose lease has run out.
type expiredNode struct {
	node  string
	until int64
}

// adopt takes over from nodes whose lease has expired. It first waits for a late heartbeat, as they may only have
// suffered from an outage of the database, or from clock skew. locked are the nodes that are frozen in a transaction.
func (s *SQL) adopt(ctx context.Context) (ids, locked []string, err error) {
	current, err := s.column(ctx, "SELECT node FROM qiao_saga_node WHERE node = ? AND epoch = ?", s.cfg.Node, s.epoch.Load())
	if err != nil {
		return nil, nil, err
	}
	if len(current) == 0 {
		return nil, nil, fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced)
	}
	definitions, err := s.adoptable(ctx)
	if err != nil || len(definitions) == 0 {
		return nil, nil, err
	}
	select {
	case <-time.After(s.cfg.Lease / 2):
	case <-s.closed:
		return nil, nil, ErrClosed
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	nodes, err := s.expiredNodes(ctx) // again, so as not to lock the rows of nodes that live
	if err != nil {
		return nil, nil, err
	}
	for _, n := range nodes {
		if len(definitions[n]) == 0 {
			continue
		}
		taken, err := s.takeOver(ctx, n, definitions[n])
		switch {
		case sqlerr.LockTimeout(err):
			locked = append(locked, n.node)
		case err != nil:
			return nil, nil, err
		default:
			ids = append(ids, taken...)
		}
	}
	return ids, locked, nil
}

// adoptable returns the definitions that this node can run, by the expired nodes that own instances of them.
func (s *SQL) adoptable(ctx context.Context) (map[expiredNode][]string, error) {
	nodes, err := s.expiredNodes(ctx)
	if err != nil {
		return nil, err
	}
	definitions := map[expiredNode][]string{}
	for _, n := range nodes {
		all, err := s.column(ctx, "SELECT DISTINCT i.machine_id FROM qiao_saga_owner o "+
			"JOIN {p}state_machine_inst i ON i.id = o.machine_inst_id WHERE o.node = ?", n.node)
		if err != nil {
			return nil, err
		}
		if able := s.canRun.Load(); able != nil {
			all = slices.DeleteFunc(all, func(id string) bool { return !(*able)(ctx, id) })
		}
		if len(all) > 0 {
			definitions[n] = all
		}
	}
	return definitions, nil
}

func (s *SQL) expiredNodes(ctx context.Context) ([]expiredNode, error) {
	return s.readNodes(ctx, "SELECT node, alive_until FROM qiao_saga_node n WHERE alive_until < ? AND node <> ? "+
		"AND node NOT"+likePlaceholder+" AND EXISTS (SELECT 1 FROM qiao_saga_owner o WHERE o.node = n.node)", time.Now().UnixMilli(), s.cfg.Node)
}

func (s *SQL) readNodes(ctx context.Context, query string, args ...any) (nodes []expiredNode, err error) {
	err = s.each(ctx, query, args, func(r *record) error {
		nodes = append(nodes, expiredNode{r.text("node"), r.number("alive_until")})
		return nil
	})
	return nodes, err
}

// takeOver makes a node's instances of some definitions this one's, unless the node has sent a heartbeat. It tries once,
// and locks the other node's row first: while it waits for that, this node's own writes go on.
func (s *SQL) takeOver(ctx context.Context, from expiredNode, definitions []string) (ids []string, err error) {
	err = s.session.run(ctx, s.cfg.DB, func(ctx context.Context, c *sql.Conn) error {
		now := time.Now().UnixMilli() // Purge reads from the epoch how long the node has been gone
		result, err := c.ExecContext(ctx, s.q("UPDATE qiao_saga_node SET epoch = CASE WHEN epoch < ? THEN ? ELSE epoch + 1 END, "+
			"alive_until = ? WHERE node = ? AND alive_until = ?"), now, now, takenOver, from.node, from.until)
		if err != nil {
			return err
		}
		if n, err := result.RowsAffected(); err != nil || n == 0 {
			return err
		}
		in, args := inList(definitions)
		ids, err = scanStrings(c.QueryContext(ctx, s.q("SELECT o.machine_inst_id FROM qiao_saga_owner o "+
			"JOIN {p}state_machine_inst i ON i.id = o.machine_inst_id WHERE o.node = ? AND i.machine_id IN "+in), append([]any{from.node}, args...)...))
		if err != nil {
			return err
		}
		if err := s.transfer(ctx, c, ids, from.node, s.cfg.Node); err != nil {
			return err
		}
		return s.lockNode(ctx, c)
	})
	return ids, err
}

// lockNode holds up this node's other writes until the transaction ends. It fails if the process is fenced off.
func (s *SQL) lockNode(ctx context.Context, c *sql.Conn) error {
	var epoch int64
	err := c.QueryRowContext(ctx, s.q("SELECT epoch FROM qiao_saga_node WHERE node = ?"+s.forUpdate()), s.cfg.Node).Scan(&epoch)
	if errors.Is(err, sql.ErrNoRows) || err == nil && epoch != s.epoch.Load() {
		return fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced)
	}
	return err
}

// transfer gives instances of one node to another.
func (s *SQL) transfer(ctx context.Context, c *sql.Conn, ids []string, from, to string) error {
	for some := range slices.Chunk(ids, loadChunk) {
		in, args := inList(some)
		if _, err := c.ExecContext(ctx, s.q("UPDATE qiao_saga_owner SET node = ? WHERE node = ? AND machine_inst_id IN "+in),
			append([]any{to, from}, args...)...); err != nil {
			return err
		}
	}
	return nil
}

// Interrupted implements Store. For a process that is fenced off there are none: another one runs them.
func (s *SQL) Interrupted(ctx context.Context) ([]*machine.Log, error) {
	ids, err := s.ownedIDs(ctx)
	if err != nil {
		return nil, err
	}
	return s.loadListed(ctx, ids, s.ownedIDs)
}

func (s *SQL) ownedIDs(ctx context.Context) ([]string, error) {
	if err := s.awaitPendingCommit(ctx); err != nil {
		return nil, err
	}
	ids, err := s.column(ctx, "SELECT machine_inst_id FROM qiao_saga_owner WHERE node IN (?, ?) "+
		"AND EXISTS (SELECT 1 FROM qiao_saga_node WHERE node = ? AND epoch = ?)", s.cfg.Node, s.placeholder(), s.cfg.Node, s.epoch.Load())
	if err != nil {
		return nil, fmt.Errorf("saga log: interrupted instances: %w", err)
	}
	return ids, nil
}

// loadListed reads instances, except those that relist omits afterwards: with the times that another node has given
// them, they could be taken from it. Load reports what is wrong with one that cannot be read.
func (s *SQL) loadListed(ctx context.Context, ids []string, relist func(context.Context) ([]string, error)) ([]*machine.Log, error) {
	logs, err := s.loadAll(ctx, ids, true)
	if err != nil || len(logs) == 0 {
		return nil, err
	}
	own, err := relist(ctx)
	if err != nil {
		return nil, err
	}
	slices.Sort(own)
	return slices.DeleteFunc(logs, func(l *machine.Log) bool {
		_, found := slices.BinarySearch(own, l.Instance.ID)
		return !found
	}), nil
}
