package sagalog

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Snapshot copies sagas from a database into a Memory, for use with saga.Engine.Replay. It copies the sagas with the
// given ids, or else all sagas that are unfinished or have pending work. It also copies their nested sagas and all
// definitions. It only reads, and does not take the lease of cfg.Node.
//
// Do not call Recover on the copy: it would run the sagas' steps a second time.
func Snapshot(ctx context.Context, cfg Config, ids ...string) (*Memory, error) {
	m := NewMemory()
	s, err := openReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if len(ids) == 0 {
		ids, err = s.Unfinished(ctx)
		if err != nil {
			return nil, err
		}
		m.pendingWork, err = s.PendingWork(ctx)
		if err != nil {
			return nil, err
		}
		for _, n := range m.pendingWork {
			ids = append(ids, n.Instance)
		}
	}
	for len(ids) > 0 { // Each iteration copies one level of nesting.
		ids, err = s.copyTo(ctx, m, ids)
		if err != nil {
			return nil, err
		}
	}

	if err := s.copyMailboxes(ctx, m); err != nil {
		return nil, err
	}

	definitionIDs, err := s.queryStrings(ctx, "SELECT id FROM {p}state_machine_def ORDER BY gmt_create")
	if err != nil {
		return nil, fmt.Errorf("saga log: definitions: %w", err)
	}
	for _, id := range definitionIDs {
		d, err := s.ByID(ctx, id)
		if err != nil {
			return nil, err
		}
		m.definitions = append(m.definitions, d)
	}
	return m, nil
}

// copyMailboxes copies the early signals of the sagas with pending work, which may have ended without reading them.
func (s *SQL) copyMailboxes(ctx context.Context, m *Memory) error {
	var mailboxes []string
	for _, n := range m.pendingWork {
		if log := m.instances[n.Instance]; log != nil {
			mailboxes = append(mailboxes, Mailbox(log.Instance.Tenant, log.Instance.BusinessKey))
		}
	}
	signals, err := s.Signals(ctx, mailboxes)
	for _, signal := range signals {
		m.putRow(signal)
	}
	return err
}

// copyTo copies the given instances into m, and returns the ids of the instances that are nested in them.
func (s *SQL) copyTo(ctx context.Context, m *Memory, ids []string) (nested []string, err error) {
	logs, err := s.loadAll(ctx, ids, false /* skipUnreadable */)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(logs, func(a, b *machine.Log) int { return a.Instance.Started.Compare(b.Instance.Started) })
	for _, log := range logs {
		if m.instances[log.Instance.ID] != nil {
			continue
		}
		m.insert(log.Instance)
		for _, r := range log.Rows {
			m.putRow(r)
			if history.Kind(r.Type) == history.Child {
				children, err := s.Children(ctx, r.InstanceID+":"+r.ID)
				if err != nil {
					return nil, err
				}
				nested = append(nested, children...)
			}
		}
	}
	return nested, nil
}

// Unfinished returns the ids of the top-level instances, on any node, that are running, have an unknown outcome, or are
// partly undone.
func (s *SQL) Unfinished(ctx context.Context) ([]string, error) {
	ids, err := s.queryStrings(ctx, "SELECT id FROM {p}state_machine_inst WHERE parent_id IS NULL "+
		"AND (is_running = ? OR compensation_status <> ? OR compensation_status IS NULL AND status = ?) ORDER BY id",
		true /* is_running */, string(machine.Succeeded), string(machine.Unknown))
	if err != nil {
		return nil, fmt.Errorf("saga log: unfinished instances: %w", err)
	}
	return ids, nil
}

// Unfinished returns the ids of the top-level instances that are running, have an unknown outcome, or are partly
// undone.
func (m *Memory) Unfinished(context.Context) (ids []string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range m.children[""] {
		i := m.instances[id].Instance
		partlyUndone := i.Compensation != "" && i.Compensation != machine.Succeeded
		outcomeUnknown := i.Compensation == "" && i.Status == machine.Unknown
		if i.Live || partlyUndone || outcomeUnknown {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// PendingWork returns the notices for which a saga needs its code even after its end.
func (s *SQL) PendingWork(ctx context.Context) ([]machine.Notice, error) {
	return s.Notices(ctx, machine.RetryUndo, machine.CheckSignals, machine.UndoRequested)
}

// PendingWork returns the notices that Snapshot has copied.
func (m *Memory) PendingWork(context.Context) ([]machine.Notice, error) {
	return slices.Clone(m.pendingWork), nil
}
