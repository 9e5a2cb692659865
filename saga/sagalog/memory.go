package sagalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Memory is a Store that keeps the log in memory only. Use it for tests, and for sagas that may be lost when their
// process exits.
type Memory struct {
	mu          sync.Mutex
	instances   map[string]*machine.Log
	definitions []Definition
	// mailboxes holds the signals (messages for a saga) that were sent before their
	// saga started, by mailbox id.
	mailboxes map[string]*machine.Log
	// children maps a ParentID to the ids of its instances, oldest first. The key "" lists the top-level sagas.
	children map[string][]string
	// rowIndexes maps an instance id and a row id to the row's index in Log.Rows.
	rowIndexes map[rowKey]int
	// pendingSignals maps an instance id and a signal name to the indexes of the undelivered signals in Log.Rows.
	pendingSignals map[rowKey]map[int]bool
	// pendingWork is set only by Snapshot.
	pendingWork []machine.Notice
}

// rowKey is a map key made of an instance id and either a row id or a signal name.
type rowKey struct{ instance, key string }

// NewMemory returns an empty Memory.
func NewMemory() *Memory {
	return &Memory{
		instances:      map[string]*machine.Log{},
		children:       map[string][]string{},
		rowIndexes:     map[rowKey]int{},
		pendingSignals: map[rowKey]map[int]bool{},
		mailboxes:      map[string]*machine.Log{},
	}
}

// Write implements Store.
func (m *Memory) Write(_ context.Context, b *machine.Batch) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := b.Insert; i != nil {
		if m.instances[i.ID] != nil || (i.BusinessKey != "" && m.findByBusinessKey(i.Tenant, i.BusinessKey) != nil) {
			return fmt.Errorf("instance %s, business key %q: %w", i.ID, i.BusinessKey, ErrExists)
		}
	}

	// Check that no other run has restarted the instance, and that the new rows do
	// not exist yet. Each restart changes the instance's Updated time. In a batch
	// that itself restarts the instance, only the old time b.Before is compared.
	if i := b.Restart; i != nil && (m.instances[i.ID] == nil || !m.updatedAt(i.ID, b.Before)) {
		return fmt.Errorf("instance %s: %w", i.ID, ErrTaken)
	}
	taken := func(i *machine.Instance) bool {
		if i == nil {
			return false
		}
		startedHere := cmp.Or(b.Insert, b.Restart)
		return (startedHere == nil || startedHere.ID != i.ID) && !m.updatedAt(i.ID, i.Updated)
	}
	if i := b.Finish; taken(i) {
		return fmt.Errorf("instance %s: %w", i.ID, ErrTaken)
	}
	for _, r := range b.Begun {
		if _, known := m.rowIndexes[rowKey{r.InstanceID, r.ID}]; known {
			return fmt.Errorf("row %s of instance %s: %w", r.ID, r.InstanceID, ErrExists)
		}
	}
	for _, i := range []*machine.Instance{b.Guard, b.Note} {
		if taken(i) {
			return fmt.Errorf("instance %s: %w", i.ID, ErrTaken)
		}
	}

	if b.FenceOnly {
		stored := m.instances[b.Restart.ID].Instance
		if !stored.Live {
			return fmt.Errorf("instance %s: %w", stored.ID, ErrTaken)
		}
		stored.Updated = b.Restart.Updated
		return nil
	}
	if b.Insert != nil {
		m.insert(b.Insert)
	}
	for _, i := range []*machine.Instance{b.Restart, b.Note, b.Finish} {
		if i != nil {
			m.instances[i.ID].Instance = copyInstance(i)
		}
	}
	for _, list := range [][]*machine.Row{b.Begun, b.Again, b.Done} {
		for _, r := range list {
			m.putRow(r)
		}
	}
	return nil
}

// updatedAt reports whether the stored instance, which must exist, has the Updated time t.
func (m *Memory) updatedAt(id string, t time.Time) bool {
	return m.instances[id].Instance.Updated.Equal(t)
}

// putRow inserts or replaces a copy of the row, and updates the indexes. If the row's instance does not exist, the row
// goes into a mailbox.
func (m *Memory) putRow(r *machine.Row) {
	if m.logOf(r.InstanceID) == nil {
		m.mailboxes[r.InstanceID] = &machine.Log{}
	}
	log := m.logOf(r.InstanceID)
	copied := *r
	// These two fields are derived from other rows when a saga is reloaded. The SQL
	// store does not keep them either.
	copied.Superseded = false
	copied.Compensation = ""
	index, known := m.rowIndexes[rowKey{r.InstanceID, r.ID}]
	if !known {
		index = len(log.Rows)
		log.Rows = append(log.Rows, nil)
		m.rowIndexes[rowKey{r.InstanceID, r.ID}] = index
	}
	log.Rows[index] = &copied

	if history.Kind(r.Type) != history.Signal {
		return
	}
	key := rowKey{r.InstanceID, r.Name}
	switch {
	case r.Status != machine.Running:
		delete(m.pendingSignals[key], index)
	case len(m.pendingSignals[key]) == 0:
		m.pendingSignals[key] = map[int]bool{index: true}
	default:
		m.pendingSignals[key][index] = true
	}
}

// logOf returns the log of an instance or a mailbox, or nil.
func (m *Memory) logOf(id string) *machine.Log { return cmp.Or(m.instances[id], m.mailboxes[id]) }

func (m *Memory) insert(i *machine.Instance) {
	m.instances[i.ID] = &machine.Log{Instance: copyInstance(i)}
	m.children[i.ParentID] = append(m.children[i.ParentID], i.ID)
}

func copyInstance(i *machine.Instance) *machine.Instance {
	copied := *i
	copied.StartParams = maps.Clone(i.StartParams)
	copied.EndParams = maps.Clone(i.EndParams)
	return &copied
}

func copyLog(log *machine.Log) *machine.Log {
	copied := &machine.Log{Instance: copyInstance(log.Instance)}
	for _, r := range log.Rows {
		row := *r
		copied.Rows = append(copied.Rows, &row)
	}
	return copied
}

func (m *Memory) findByBusinessKey(tenant, key string) *machine.Log {
	for _, log := range m.instances {
		if log.Instance.Tenant == tenant && log.Instance.BusinessKey == key {
			return log
		}
	}
	return nil
}

// Load implements Store.
func (m *Memory) Load(_ context.Context, id string) (*machine.Log, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if log := m.instances[id]; log != nil {
		return copyLog(log), nil
	}
	return nil, fmt.Errorf("instance %s: %w", id, ErrNotFound)
}

// ByBusinessKey implements Store.
func (m *Memory) ByBusinessKey(_ context.Context, tenant, key string) (*machine.Log, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if log := m.findByBusinessKey(tenant, key); log != nil {
		return copyLog(log), nil
	}
	return nil, fmt.Errorf("business key %q: %w", key, ErrNotFound)
}

// Children implements Store.
func (m *Memory) Children(_ context.Context, parentID string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	ids := slices.Clone(m.children[parentID])
	slices.Reverse(ids)
	return ids, nil
}

// Signals implements Store.
func (m *Memory) Signals(_ context.Context, ids []string) ([]*machine.Row, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var rows []*machine.Row
	for _, id := range ids {
		log := m.logOf(id)
		if log == nil {
			continue
		}
		for _, r := range log.Rows {
			if history.Kind(r.Type) == history.Signal && r.Status == machine.Running {
				copied := *r
				rows = append(rows, &copied)
			}
		}
	}
	return rows, nil
}

// Interrupted implements Store. It can find sagas if an earlier engine has used the same Memory.
func (m *Memory) Interrupted(context.Context) ([]*machine.Log, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var logs []*machine.Log
	for _, id := range m.children[""] {
		if log := m.instances[id]; log.Instance.Live {
			logs = append(logs, copyLog(log))
		}
	}
	return logs, nil
}

// Adopt implements Store. It returns nothing, because a Memory has no other nodes.
func (m *Memory) Adopt(context.Context) ([]*machine.Log, error) { return nil, nil }

// Define implements Store.
func (m *Memory) Define(ctx context.Context, d Definition) (Definition, error) {
	if old, err := m.Newest(ctx, d.Tenant, d.Name); err == nil && old.Version == d.Version && old.Content == d.Content {
		return old, nil
	}
	if d.Type == "" {
		d.Type = StateLanguage
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.definitions = append(m.definitions, d)
	return d, nil
}

// Newest implements Store.
func (m *Memory) Newest(_ context.Context, tenant, name string) (Definition, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range slices.Backward(m.definitions) {
		if d.Tenant == tenant && d.Name == name {
			return d, nil
		}
	}
	return Definition{}, fmt.Errorf("state machine %q of tenant %s: %w", name, tenant, ErrNotFound)
}

// ByID implements Store.
func (m *Memory) ByID(_ context.Context, id string) (Definition, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range m.definitions {
		if d.ID == id {
			return d, nil
		}
	}
	return Definition{}, fmt.Errorf("state machine %s: %w", id, ErrNotFound)
}

// Close implements Store.
func (m *Memory) Close() error { return nil }
