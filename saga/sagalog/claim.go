package sagalog

import (
	"cmp"
	"context"
	"database/sql"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"
)

// This file distributes the sagas that other nodes have released (see release.go). A node claims such a saga by changing
// its owner row, in Adopt.
//
// When a replica shuts down, the other replicas notice its released sagas at
// different moments. If the first replica took them all, a rolling deployment would
// pile them up there. So each replica claims only as many sagas as make its load
// equal to that of the other replicas.

const (
	// claimBatch is the number of sagas that one transaction claims.
	claimBatch = 100
	// fewReleased is the largest number of released sagas that a node claims without sharing them.
	fewReleased = 16
	// sharePeriod is how long a node leaves the other nodes' shares of the released sagas alone. Nodes search every
	// five seconds. After this period any node claims all remaining sagas, because the other nodes may lack the code
	// for them, or belong to another application.
	sharePeriod = 7 * time.Second
)

// releasedSaga is a running instance that its node has released. Until it is claimed, its owner is that node's
// placeholder.
type releasedSaga struct {
	id, definition, placeholder string
	// since is the last time that a saga was released to the placeholder.
	since time.Time
}

// claimReleased transfers this node's share of the released sagas to this node, and returns their ids. The list may
// include sagas that another node claimed first. If starting is true, the node claims all released sagas, because it
// probably replaces the node that released them.
func (s *SQL) claimReleased(ctx context.Context, starting bool) (ids []string, err error) {
	share, err := s.releasedByOthers(ctx)
	if err != nil {
		return nil, err
	}
	if !starting {
		share, err = s.shareOf(ctx, share)
		if err != nil {
			return nil, err
		}
	}
	byPlaceholder := map[string][]string{}
	for _, saga := range share {
		byPlaceholder[saga.placeholder] = append(byPlaceholder[saga.placeholder], saga.id)
	}
	for _, from := range slices.Sorted(maps.Keys(byPlaceholder)) {
		for batch := range slices.Chunk(byPlaceholder[from], claimBatch) {
			if err := s.claimBatch(ctx, batch, from); err != nil {
				return nil, err
			}
			ids = append(ids, batch...)
		}
	}
	return ids, nil
}

// claimBatch transfers the given sagas from a placeholder to this node in one transaction.
func (s *SQL) claimBatch(ctx context.Context, ids []string, from string) error {
	if err := s.lockAdopted(ctx); err != nil {
		return err
	}
	defer s.adopted.changeLock.release()
	// Remember the sagas, so that this node keeps their owner rows until it has
	// restarted them.
	s.adopted.add(ids)
	err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.transfer(ctx, c, ids, from, s.cfg.Node); err != nil {
			return err
		}
		return s.lockNode(ctx, c) // This fails if another process has replaced this node.
	})
	s.noteOutcome(err)
	return err
}

// releasedByOthers lists the sagas that other nodes have released, ordered by id. It
// omits the sagas for which this node lacks the code, and the sagas that it has
// refused before.
func (s *SQL) releasedByOthers(ctx context.Context) (released []releasedSaga, err error) {
	query := "SELECT i.id, i.machine_id, n.node, n.alive_until FROM qiao_saga_node n JOIN qiao_saga_owner o ON " + s.equal("o.node", "n.node") +
		s.joinInstances() + " WHERE i.is_running = ? AND n.node <> ? AND n.node" + likePlaceholder
	err = s.forEachRow(ctx, query, []any{true, s.placeholder()}, func(r *record) error {
		released = append(released, releasedSaga{
			id:          r.text("id"),
			definition:  r.text("machine_id"),
			placeholder: r.text("node"),
			since:       time.UnixMilli(r.number("alive_until")),
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(released, func(a, b releasedSaga) int { return cmp.Compare(a.id, b.id) })
	refused := s.refused.Load()
	canRun := map[string]bool{}
	return slices.DeleteFunc(released, func(saga releasedSaga) bool {
		if _, known := canRun[saga.definition]; !known {
			canRun[saga.definition] = s.canRunDefinition(ctx, saga.definition)
		}
		if !canRun[saga.definition] {
			return true
		}
		return refused != nil && (*refused)(saga.id)
	}), nil
}

// shareOf selects the released sagas that this node should claim: all sagas that
// have waited longer than sharePeriod, and a fair share of the rest. If the rest are
// no more than fewReleased, it selects them all.
func (s *SQL) shareOf(ctx context.Context, released []releasedSaga) ([]releasedSaga, error) {
	var overdue, recent []releasedSaga
	for _, saga := range released {
		if time.Since(saga.since) > sharePeriod {
			overdue = append(overdue, saga)
		} else {
			recent = append(recent, saga)
		}
	}
	if len(recent) <= fewReleased {
		return released, nil
	}
	loads, err := s.loadsOfLiveNodes(ctx)
	if err != nil {
		return nil, err
	}
	loads[s.cfg.Node] += len(overdue)
	from, to := fairShare(loads, s.cfg.Node, len(recent))
	return append(overdue, recent[from:to]...), nil
}

// loadsOfLiveNodes returns the number of sagas owned by this node, and by each other live node that adopts sagas. It
// omits a node that has recently released sagas. That node has probably stopped, although its lease has not expired
// yet.
func (s *SQL) loadsOfLiveNodes(ctx context.Context) (map[string]int, error) {
	loads := map[string]int{}
	releasing := map[string]bool{}
	now := time.Now()
	query := "SELECT n.node, n.epoch, n.alive_until, COUNT(o.node) AS sagas FROM qiao_saga_node n LEFT JOIN qiao_saga_owner o ON " + s.equal("o.node", "n.node") +
		" WHERE n.alive_until > ? GROUP BY n.node, n.epoch, n.alive_until"
	err := s.forEachRow(ctx, query, []any{now.Add(-s.cfg.Lease).UnixMilli()}, func(r *record) error {
		node := r.text("node")
		if strings.HasPrefix(node, placeholderPrefix) {
			releasing[node] = true
			return nil
		}
		alive := r.number("alive_until") > now.UnixMilli()
		// A node announces that it adopts sagas by storing an epoch that is a
		// multiple of adoptingStep.
		aliveAndAdopting := alive && r.number("epoch")%adoptingStep == 0
		if aliveAndAdopting || node == s.cfg.Node {
			loads[node] = int(r.number("sagas"))
		}
		return nil
	})
	maps.DeleteFunc(loads, func(node string, _ int) bool { return node != s.cfg.Node && releasing[placeholderOf(node)] })
	return loads, err
}

// fairShare divides a number of sagas among nodes so that their loads become as equal as possible. It returns the index
// range [from, to) of the given node's share. Nodes that see the same loads get ranges that do not overlap. For
// example, with loads of a=300, b=100 and c=200, and 330 sagas, a gets [0, 10), b gets [10, 220) and c gets [220, 330).
func fairShare(loads map[string]int, node string, sagas int) (from, to int) {
	// level is the smallest load per node at which the nodes have room for all the sagas.
	level := sort.Search(loads[node]+sagas, func(level int) bool {
		room := 0
		for _, load := range loads {
			room += max(level-load, 0)
		}
		return room >= sagas
	})

	// The nodes take their shares in the order of their names.
	for other, load := range loads {
		if other < node {
			from += max(level-load, 0)
		}
	}
	return min(from, sagas), min(from+max(level-loads[node], 0), sagas)
}
