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
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file lets a node take over the sagas of a dead node. For example, if orders-1 crashes, orders-2 notices the
// expired lease, changes the epoch of orders-1, and moves the owner rows to itself.

// Adopt implements Store. It takes over the sagas of nodes whose lease has expired,
// a fair share of the released sagas, and the orphans, which are running sagas
// without an owner. If a node's row was locked, or the search for orphans has
// failed, it returns the sagas that it has taken together with an error.
func (s *SQL) Adopt(ctx context.Context) ([]*machine.Log, error) {
	starting := !s.epochs.isAdopting() // This is true in the first call, which claims all released sagas.
	ids, lockedNodes, err := s.adoptFromExpiredNodes(ctx)
	if err != nil {
		return nil, fmt.Errorf("saga log: take over from nodes that have died: %w", err)
	}
	released, err := s.claimReleased(ctx, starting)
	if err != nil {
		return nil, fmt.Errorf("saga log: claim released sagas: %w", err)
	}
	orphans, orphanErr := s.claimOrphans(ctx)
	if err := s.forgetLostAdoptions(ctx); err != nil {
		return nil, err
	}
	logs, err := s.loadOwned(ctx, slices.Concat(ids, released, orphans))
	switch {
	case err != nil:
		return nil, err
	case len(lockedNodes) > 0:
		return logs, fmt.Errorf("saga log: take over from %s: %w", strings.Join(lockedNodes, ", "), ErrNodeLocked)
	case orphanErr != nil:
		return logs, fmt.Errorf("saga log: search for sagas without an owner: %w", orphanErr)
	}
	return logs, nil
}

// canRunDefinition reports whether the engine can run the sagas of the definition with the given id. See AdoptOnly.
func (s *SQL) canRunDefinition(ctx context.Context, definition string) bool {
	canRun := s.canRun.Load()
	return canRun == nil || (*canRun)(ctx, definition)
}

// AdoptOnly implements Selective.
func (s *SQL) AdoptOnly(able func(ctx context.Context, definition string) bool) {
	s.canRun.Store(&able)
}

// expiredNode is another node whose lease has expired. aliveUntil is the value of its column alive_until.
type expiredNode struct {
	node       string
	aliveUntil int64
}

// adoptFromExpiredNodes takes over the sagas of nodes whose lease has expired, and returns the sagas' ids. It first
// waits half a lease for a late heartbeat, because a node may only have been affected by a database outage or by clock
// skew. lockedNodes names the nodes that could not be taken over because they are frozen in a transaction that locks
// their row.
func (s *SQL) adoptFromExpiredNodes(ctx context.Context) (ids, lockedNodes []string, err error) {
	if err := s.checkEpoch(ctx); err != nil {
		return nil, nil, err
	}
	if err := s.announceAdopting(ctx); err != nil {
		return nil, nil, err
	}
	definitions, err := s.adoptableDefinitions(ctx)
	if err != nil {
		return nil, nil, err
	}
	if len(definitions) == 0 {
		return nil, nil, nil
	}

	select {
	case <-time.After(s.cfg.Lease / 2):
	case <-s.closed:
		return nil, nil, ErrClosed
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}

	nodes, err := s.expiredNodes(ctx) // Read the nodes again, to avoid locking the row of a node that has renewed its lease.
	if err != nil {
		return nil, nil, err
	}
	for _, n := range nodes {
		// The map's key includes alive_until, so a node that has sent a heartbeat
		// meanwhile is not found.
		if len(definitions[n]) == 0 {
			continue
		}
		// Under snapshot isolation, a takeover fails if this node's heartbeat commits during it.
		var taken []string
		err := ownsql.RetryRaces(ctx, isDeadlockVictim, func() (err error) {
			taken, err = s.takeOver(ctx, n, definitions[n])
			return err
		})
		switch {
		case sqlerr.LockTimeout(err):
			lockedNodes = append(lockedNodes, n.node)
		case err != nil:
			return nil, nil, err
		default:
			ids = append(ids, taken...)
		}
	}
	return ids, lockedNodes, nil
}

// adoptableDefinitions returns, for each expired node, the ids of the definitions that the node owns instances of and that this
// node can run.
func (s *SQL) adoptableDefinitions(ctx context.Context) (map[expiredNode][]string, error) {
	nodes, err := s.expiredNodes(ctx)
	if err != nil {
		return nil, err
	}
	definitions := map[expiredNode][]string{}
	for _, n := range nodes {
		definitionIDs, err := s.queryStrings(ctx, "SELECT DISTINCT i.machine_id FROM qiao_saga_owner o"+
			s.joinInstances()+" WHERE o.node = ?", n.node)
		if err != nil {
			return nil, err
		}
		definitionIDs = slices.DeleteFunc(definitionIDs, func(id string) bool { return !s.canRunDefinition(ctx, id) })
		if len(definitionIDs) > 0 {
			definitions[n] = definitionIDs
		}
	}
	return definitions, nil
}

// expiredNodes lists the other nodes that own sagas and whose lease has expired. It omits the placeholders of released
// sagas.
func (s *SQL) expiredNodes(ctx context.Context) ([]expiredNode, error) {
	return s.readNodes(ctx, "SELECT node, alive_until FROM qiao_saga_node n WHERE alive_until < ? AND node <> ? "+
		"AND node NOT"+likePlaceholder+" AND EXISTS (SELECT 1 FROM qiao_saga_owner o WHERE "+s.equal("o.node", "n.node")+")", time.Now().UnixMilli(), s.cfg.Node)
}

// readNodes runs a query that selects the columns node and alive_until.
func (s *SQL) readNodes(ctx context.Context, query string, args ...any) (nodes []expiredNode, err error) {
	err = s.forEachRow(ctx, query, args, func(r *record) error {
		nodes = append(nodes, expiredNode{r.text("node"), r.number("alive_until")})
		return nil
	})
	return nodes, err
}

// takeOver fences off an expired node, and transfers its instances of the given definitions to this node. It does
// nothing if the expired node has sent a heartbeat in the meantime, and it does not retry after an error.
//
// It locks the expired node's row before this node's row, so that this node's writes continue while it waits for the
// first lock.
func (s *SQL) takeOver(ctx context.Context, from expiredNode, definitions []string) (ids []string, err error) {
	if err := s.lockAdopted(ctx); err != nil {
		return nil, err
	}
	defer s.adopted.changeLock.release()
	err = s.session.run(ctx, s.cfg.DB, func(ctx context.Context, c *sql.Conn) error {
		now := time.Now().UnixMilli() // Store the time as the epoch, so that Purge can see how long the node has been gone.
		result, err := c.ExecContext(ctx, s.rewriteSQL("UPDATE qiao_saga_node SET epoch = CASE WHEN epoch < ? THEN ? ELSE epoch + 1 END, "+
			"alive_until = ? WHERE node = ? AND alive_until = ?"), now, now, takenOver, from.node, from.aliveUntil)
		if err != nil {
			return err
		}
		updated, err := result.RowsAffected()
		if err != nil {
			return err
		}
		if updated == 0 { // The node's row has changed since it was read, for example by a heartbeat.
			return nil
		}

		in, args := ownsql.InList(definitions)
		query := s.rewriteSQL("SELECT o.machine_inst_id FROM qiao_saga_owner o" +
			s.joinInstances() + " WHERE o.node = ? AND i.machine_id IN " + in)
		ids, err = scanStrings(c.QueryContext(ctx, query, append([]any{from.node}, args...)...))
		if err != nil {
			return err
		}
		// Remember the sagas, so that this node keeps their owner rows until it has
		// restarted them.
		s.adopted.add(ids)
		if err := s.transfer(ctx, c, ids, from.node, s.cfg.Node); err != nil {
			return err
		}
		return s.lockNode(ctx, c)
	})
	s.noteOutcome(err)
	return ids, err
}

// transfer changes the owner of the given instances from one node to another. It skips the instances that from does not
// own.
func (s *SQL) transfer(ctx context.Context, c *sql.Conn, ids []string, from, to string) error {
	for chunk := range slices.Chunk(ids, loadChunkSize) {
		in, args := ownsql.InList(chunk)
		update := s.rewriteSQL("UPDATE qiao_saga_owner SET node = ? WHERE node = ? AND machine_inst_id IN " + in)
		if _, err := c.ExecContext(ctx, update, append([]any{to, from}, args...)...); err != nil {
			return err
		}
	}
	return nil
}

// Interrupted implements Store. It returns the running sagas that belong to this
// node or that it has released, so that the node can resume them after a restart. It
// returns no sagas if this process has been fenced off, because another process runs
// them then.
func (s *SQL) Interrupted(ctx context.Context) ([]*machine.Log, error) {
	ids, err := s.ownedIDs(ctx)
	if err != nil {
		return nil, err
	}
	return s.loadOwned(ctx, ids)
}

// Owns implements Owner.
func (s *SQL) Owns(ctx context.Context, id string) (bool, error) {
	found, err := s.queryStrings(ctx, "SELECT node FROM qiao_saga_owner WHERE machine_inst_id = ? AND node = ?", id, s.cfg.Node)
	if err != nil {
		return false, fmt.Errorf("saga log: owner of instance %s: %w", id, err)
	}
	return len(found) > 0, nil
}

// ownedIDs returns the ids of the sagas that belong to this node or to its placeholder. It returns none if this process
// has been fenced off.
func (s *SQL) ownedIDs(ctx context.Context) ([]string, error) {
	if err := s.settleUnknownWrites(ctx); err != nil {
		return nil, err
	}
	ids, err := s.readOwnedIDs(ctx)
	if errors.Is(err, ErrFenced) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("saga log: interrupted instances: %w", err)
	}
	return ids, nil
}

// readOwnedIDs reads the ids for ownedIDs. It returns ErrFenced if this process has been fenced off by the end of the
// read.
func (s *SQL) readOwnedIDs(ctx context.Context) ([]string, error) {
	ids, err := s.queryStrings(ctx, "SELECT machine_inst_id FROM qiao_saga_owner WHERE node IN (?, ?)", s.cfg.Node, s.placeholder())
	if err != nil {
		return nil, err
	}
	if err := s.checkEpoch(ctx); err != nil {
		return nil, err
	}
	return ids, nil
}

// loadOwned reads the given instances, then checks their owner again, and returns only the instances that this node
// still owns. Without the second check, another node could have restarted an instance just before the read, and this
// node would then take the instance away from it.
//
// Unreadable values are omitted here; Load reports them.
func (s *SQL) loadOwned(ctx context.Context, ids []string) ([]*machine.Log, error) {
	logs, err := s.loadAll(ctx, ids, true /* skipUnreadable */)
	if err != nil {
		return nil, err
	}
	if len(logs) == 0 {
		return nil, nil
	}
	owned, err := s.ownedIDs(ctx)
	if err != nil {
		return nil, err
	}
	slices.Sort(owned)
	return slices.DeleteFunc(logs, func(l *machine.Log) bool {
		_, found := slices.BinarySearch(owned, l.Instance.ID)
		return !found
	}), nil
}
