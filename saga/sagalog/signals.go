package sagalog

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file implements SignalReader for both stores. A signal is a message that the
// application sends to a saga (an instance), such as "payment received". It is
// stored as one of the saga's rows, with the type 'Signal', and has the status 'RU'
// until the saga receives it. These methods handle signals without loading all the
// saga's rows.

// ReadsSignalsFor implements SignalReader. It returns false if store is a wrapper
// around s, because the wrapper's own Load and Signals must not be bypassed.
func (s *SQL) ReadsSignalsFor(store Store) bool { return store == s }

// Instance implements SignalReader. It reads a saga's statuses, after making sure
// that no earlier write with an unknown outcome can still commit.
func (s *SQL) Instance(ctx context.Context, id string) (found *machine.Instance, err error) {
	if err := s.settleUnknownWrites(ctx); err != nil {
		return nil, err
	}
	const query = "SELECT id, machine_id, status, compensation_status, is_running FROM {p}state_machine_inst WHERE id = ?"
	err = s.forEachRow(ctx, query, []any{id}, func(r *record) error {
		found = r.instance()
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("saga log: instance %s: %w", id, err)
	}
	if found == nil {
		return nil, fmt.Errorf("saga log: instance %s: %w", id, ErrNotFound)
	}
	return found, nil
}

// SignalsNamed implements SignalReader. It returns the undelivered signals with the
// given names for the given sagas.
func (s *SQL) SignalsNamed(ctx context.Context, ids, names []string) (all []*machine.Row, err error) {
	for ids := range slices.Chunk(ids, loadChunkSize) {
		for names := range slices.Chunk(names, loadChunkSize) {
			idList, idArgs := ownsql.InList(ids)
			nameList, nameArgs := ownsql.InList(names)
			query := "SELECT " + rowColumns + " FROM {p}state_inst WHERE machine_inst_id IN " + idList +
				" AND name IN " + nameList + " AND type = 'Signal' AND status = 'RU' ORDER BY gmt_started, id"
			err := s.forEachRow(ctx, query, append(idArgs, nameArgs...), func(r *record) error {
				all = append(all, r.row())
				return nil
			})
			if err != nil {
				return nil, fmt.Errorf("saga log: signals: %w", err)
			}
		}
	}
	return all, nil
}

// ReadsSignalsFor implements SignalReader.
func (m *Memory) ReadsSignalsFor(store Store) bool { return store == m }

// Instance implements SignalReader.
func (m *Memory) Instance(_ context.Context, id string) (*machine.Instance, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if log := m.instances[id]; log != nil {
		return copyInstance(log.Instance), nil
	}
	return nil, fmt.Errorf("instance %s: %w", id, ErrNotFound)
}

// SignalsNamed implements SignalReader.
func (m *Memory) SignalsNamed(_ context.Context, ids, names []string) (rows []*machine.Row, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		for _, name := range names {
			for _, n := range slices.Sorted(maps.Keys(m.pendingSignals[rowKey{id, name}])) {
				copied := *m.logOf(id).Rows[n]
				rows = append(rows, &copied)
			}
		}
	}
	return rows, nil
}
