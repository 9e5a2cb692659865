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

// When a replica shuts down, the others find its released sagas at different moments. If the first to look took them all,
// a deployment would pile them up on one replica. So each claims only what brings it level with the others.

const (
	// claimBatch is how many sagas one transaction claims.
	claimBatch = 100
	// fewReleased is the number of released sagas up to which a node takes them all.
	fewReleased = 16
	// sharePeriod is how long released sagas are left for the other nodes, which search every five seconds. After that any
	// node takes them all: the others may lack their code, or belong to another application.
	sharePeriod = 7 * time.Second
)

// releasedSaga is a running instance that belongs to a placeholder.
type releasedSaga struct {
	id, definition, placeholder string
	// since is when that placeholder was last given a saga.
	since time.Time
}

// claimReleased moves this node's share of the released sagas to it, and returns their ids. Another node may have been
// faster for some of those. A node that is starting takes them all: it probably replaces the one that has released them.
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

func (s *SQL) claimBatch(ctx context.Context, ids []string, from string) error {
	if err := s.lockAdopted(ctx); err != nil {
		return err
	}
	defer s.adopted.changing.release()
	s.adopted.add(ids)
	err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
		if err := s.transfer(ctx, c, ids, from, s.cfg.Node); err != nil {
			return err
		}
		return s.lockNode(ctx, c)
	})
	s.noteOutcome(err)
	return err
}

// releasedByOthers lists the sagas that other nodes have released and this one may be able to run, ordered by id.
func (s *SQL) releasedByOthers(ctx context.Context) (all []releasedSaga, err error) {
	err = s.each(ctx, "SELECT i.id, i.machine_id, n.node, n.alive_until FROM qiao_saga_node n JOIN qiao_saga_owner o ON o.node = n.node "+
		"JOIN {p}state_machine_inst i ON i.id = o.machine_inst_id WHERE i.is_running = ? AND n.node <> ? AND n.node"+likePlaceholder,
		[]any{true, s.placeholder()}, func(r *record) error {
			all = append(all, releasedSaga{r.text("id"), r.text("machine_id"), r.text("node"), time.UnixMilli(r.number("alive_until"))})
			return nil
		})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b releasedSaga) int { return cmp.Compare(a.id, b.id) })
	refused := s.refused.Load()
	able := map[string]bool{}
	return slices.DeleteFunc(all, func(saga releasedSaga) bool {
		if _, known := able[saga.definition]; !known {
			able[saga.definition] = s.able(ctx, saga.definition)
		}
		return !able[saga.definition] || refused != nil && (*refused)(saga.id)
	}), nil
}

// shareOf returns those of the released sagas that this node should claim.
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

// loadsOfLiveNodes counts the sagas of this node and of the others that may claim some. A node that has just released
// sagas is left out: it has probably stopped, although its lease has not expired.
func (s *SQL) loadsOfLiveNodes(ctx context.Context) (map[string]int, error) {
	loads := map[string]int{}
	releasing := map[string]bool{}
	now := time.Now()
	err := s.each(ctx, "SELECT n.node, n.epoch, n.alive_until, COUNT(o.node) AS sagas FROM qiao_saga_node n LEFT JOIN qiao_saga_owner o ON o.node = n.node "+
		"WHERE n.alive_until > ? GROUP BY n.node, n.epoch, n.alive_until", []any{now.Add(-s.cfg.Lease).UnixMilli()}, func(r *record) error {
		switch node := r.text("node"); {
		case strings.HasPrefix(node, placeholderPrefix):
			releasing[node] = true
		case r.number("alive_until") > now.UnixMilli() && r.number("epoch")%adoptingStep == 0 || node == s.cfg.Node:
			loads[node] = int(r.number("sagas"))
		}
		return nil
	})
	maps.DeleteFunc(loads, func(node string, _ int) bool { return node != s.cfg.Node && releasing[placeholderOf(node)] })
	return loads, err
}

// fairShare divides some sagas among nodes so that their loads become as equal as possible, and returns the range of
// one node. Nodes that look at the same moment get ranges that do not overlap. For example, with loads of a=300, b=100
// and c=200, and 330 sagas, a gets [0, 10), b gets [10, 220) and c gets [220, 330).
func fairShare(loads map[string]int, node string, sagas int) (from, to int) {
	level := sort.Search(loads[node]+sagas, func(level int) bool {
		room := 0
		for _, load := range loads {
			room += max(level-load, 0)
		}
		return room >= sagas
	})
	for other, load := range loads {
		if other < node {
			from += max(level-load, 0)
		}
	}
	return min(from, sagas), min(from+max(level-loads[node], 0), sagas)
}
