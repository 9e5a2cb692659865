package sagalog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file lists the sagas in the log, for operators and tools. A saga is either a
// state machine or a "saga in code", which is a Go function. A signal is a message
// that the application sends to a saga, such as "payment received". A signal that is
// sent before its saga has started is an early signal, and waits in a mailbox.
//
// In the tables, the status SU means succeeded, FA failed without any effect, UN
// unknown, and RU running. A signal's row has the status RU until the saga has
// received it.

// Lister is a Store that can list its sagas. Its methods Write and Signals also accept the id of a [Mailbox] in place
// of an instance id.
type Lister interface {
	// List yields the sagas that match a filter, the newest first, and then in descending order of their ids. It
	// loads the sagas in pages, so stopping early is cheap. An error ends the sequence.
	List(ctx context.Context, f Filter) iter.Seq2[Summary, error]
	// EarlySignals returns the signals that are waiting for their sagas to start, oldest first. An empty tenant selects
	// all tenants.
	EarlySignals(ctx context.Context, tenant string) ([]Signal, error)
}

// State is the overall progress of a saga. It is derived from the columns status, compensation_status and is_running.
type State string

// The states. A saga is in exactly one of them.
const (
	// StateRunning means that the saga has not ended. It may be waiting, or undoing its steps.
	StateRunning State = "running"
	// StateSucceeded means that the saga has succeeded, and was not undone afterwards.
	StateSucceeded State = "succeeded"
	// StateUndone means that the saga has failed or was cancelled, and that none of its effects remain.
	StateUndone State = "undone"
	// StateHalted means that the saga has stopped half-way without being undone. Forward or Compensate continues it.
	StateHalted State = "halted"
	// StateUndoFailed means that one of the saga's compensations has failed, so the saga is only partly undone.
	StateUndoFailed State = "undo-failed"
)

// stateConditions holds the SQL condition that selects the instances in each state. The conditions must agree with
// StateOf. "i" is the alias of the instance table, and scanIDs replaces {ended} with "is not running".
var stateConditions = map[State]string{
	StateRunning:    "NOT ({ended})",
	StateSucceeded:  "{ended} AND i.compensation_status IS NULL AND i.status = 'SU'",
	StateUndone:     "{ended} AND (i.compensation_status = 'SU' OR i.compensation_status IS NULL AND i.status = 'FA')",
	StateHalted:     "{ended} AND i.compensation_status IS NULL AND i.status NOT IN ('SU', 'FA')",
	StateUndoFailed: "{ended} AND i.compensation_status <> 'SU'",
}

// StateOf returns the state of an instance.
func StateOf(i *machine.Instance) State {
	switch {
	case i.Live:
		return StateRunning
	case i.Compensation == machine.Succeeded:
		return StateUndone
	case i.Compensation != "":
		return StateUndoFailed
	case i.Status == machine.Succeeded:
		return StateSucceeded
	case i.Status == machine.Failed:
		return StateUndone
	}
	return StateHalted
}

// Filter selects the sagas to list. A saga must match every field that is set.
type Filter struct {
	State       State
	BusinessKey string
	// Name is the name of a state machine, or the name of a saga in code without its version.
	Name string
	// Tenant is set by saga.Engine.List.
	Tenant string
	// These fields select the sagas whose Summary has StepsInDoubt, UnreadSignals or UncoveredSignals. Nested sagas are
	// listed only if one of them is set.
	InDoubt, UnreadSignals, UncoveredSignals bool
	// Unsettled selects the sagas that have any of the three, including nested sagas. See [SQL.Settle].
	Unsettled bool
}

func (f Filter) validate() error {
	if _, known := stateConditions[f.State]; !known && f.State != "" {
		return fmt.Errorf("saga log: there is no state %q: want one of %q", f.State, slices.Sorted(maps.Keys(stateConditions)))
	}
	return nil
}

// Summary describes a saga in a list.
type Summary struct {
	ID string `json:"id"`
	// Name is the name of the saga's definition, such as "order@1" for a saga in code.
	Name        string    `json:"name"`
	BusinessKey string    `json:"businessKey,omitempty"`
	State       State     `json:"state"`
	Started     time.Time `json:"started"`
	Ended       time.Time `json:"ended,omitzero"`
	// Failure is the message of the error that ended the saga.
	Failure string `json:"failure,omitempty"`
	// UndoFailure holds the name and error of the last compensation that failed and has not succeeded since.
	UndoFailure string `json:"undoFailure,omitempty"`
	// Retrying is true if the engines will retry that compensation. It does not reflect retries by a coordinator.
	Retrying bool `json:"retrying,omitempty"`
	// StepsInDoubt names the steps of a succeeded saga in code that failed with an unknown outcome, and were not undone.
	StepsInDoubt []string `json:"stepsInDoubt,omitempty"`
	// UnreadSignals lists the signals that were accepted for the saga, but that it had not received when it ended.
	UnreadSignals []Signal `json:"unreadSignals,omitempty"`
	// UncoveredSignals lists the signals that the saga received before it was undone, if no step with an undo began after
	// them and they were not handed back. The application may have refunded them itself. Sent is the time of receipt.
	UncoveredSignals []Signal `json:"uncoveredSignals,omitempty"`
}

// Unsettled reports whether the saga has steps in doubt, or unread or uncovered signals.
func (s *Summary) Unsettled() bool {
	return len(s.StepsInDoubt) > 0 || len(s.UnreadSignals) > 0 || len(s.UncoveredSignals) > 0
}

// Signal describes a signal that no saga has received.
type Signal struct {
	// Saga is the id of the saga that the signal was sent to. It is empty if that saga has not started.
	Saga        string `json:"saga,omitempty"`
	BusinessKey string `json:"businessKey,omitempty"`
	Name        string `json:"name"`
	// Payload is the JSON of the value that was sent.
	Payload json.RawMessage `json:"payload"`
	Sent    time.Time       `json:"sent"`
}

// SignalOf converts the row r of a signal that was sent to instance i into a Signal.
func SignalOf(r *machine.Row, i *machine.Instance) Signal {
	text, _ := r.Input.(string)
	return Signal{Saga: i.ID, BusinessKey: i.BusinessKey, Name: r.Name, Payload: json.RawMessage(cmp.Or(text, "null")), Sent: r.Started}
}

// summarize builds the Summary of a saga, and reports whether the saga matches the filter. The caller must check
// f.BusinessKey.
func (f Filter) summarize(ctx context.Context, store Store, log *machine.Log, d Definition) (_ Summary, matches bool, err error) {
	i := log.Instance
	s := Summary{ID: i.ID, Name: d.Name, BusinessKey: i.BusinessKey, State: StateOf(i), Started: i.Started}
	if !i.Live {
		s.Ended = i.Ended
	}
	if i.Failure != nil {
		s.Failure = i.Failure.Message
	}
	h := history.New(log.Rows)
	if s.State != StateUndone {
		s.UndoFailure = undoFailure(h)
	}
	if d.Type == Code && s.State == StateSucceeded {
		for _, r := range slices.Backward(h.InDoubt()) {
			s.StepsInDoubt = append(s.StepsInDoubt, r.Name)
		}
	}
	// A running or halted saga may still receive its signals.
	if s.State != StateRunning && s.State != StateHalted {
		for _, r := range log.Rows {
			if history.Kind(r.Type) == history.Signal && r.Status == machine.Running {
				s.UnreadSignals = append(s.UnreadSignals, SignalOf(r, i))
			}
		}
	}
	if s.State == StateUndone || s.State == StateUndoFailed {
		s.UncoveredSignals, err = uncoveredSignals(ctx, store, log)
	}
	if (f.UncoveredSignals || f.Unsettled) && len(s.UncoveredSignals) > 0 {
		s.BusinessKey = s.UncoveredSignals[0].BusinessKey
	}
	return s, f.matches(&s, i, d), err
}

// uncoveredSignals returns the value of Summary.UncoveredSignals.
func uncoveredSignals(ctx context.Context, store Store, log *machine.Log) (signals []Signal, _ error) {
	tree := history.Tree{
		Load:     func(id string) (*machine.Log, error) { return store.Load(ctx, id) },
		Children: func(parentID string) ([]string, error) { return store.Children(ctx, parentID) },
	}
	waits, err := tree.Uncovered(log)
	receiver := &machine.Instance{ID: log.Instance.ID}
	if len(waits) > 0 {
		receiver.BusinessKey, err = tree.BusinessKey(log.Instance)
	}
	if err != nil && !errors.Is(err, ErrNotFound) { // Purge may have just deleted the saga.
		return nil, err
	}
	for _, wait := range slices.Backward(waits) {
		received := history.ReceivedBy(wait)
		isKept := func(r *machine.Row) bool { // The signal was neither handed back nor settled.
			return history.Kind(r.Type) == history.Signal && r.Status == machine.Succeeded &&
				(r.ID == received.RowID || received.RowID == "" && r.Name == received.Name)
		}
		if !received.NeedsNoUndo && slices.ContainsFunc(log.Rows, isKept) {
			signals = append(signals, SignalOf(&machine.Row{Name: received.Name, Input: history.Value(wait), Started: wait.Ended}, receiver))
		}
	}
	return signals, nil
}

// matches reports whether a saga matches all fields of the filter. It checks BusinessKey only with UncoveredSignals or Unsettled.
func (f Filter) matches(s *Summary, i *machine.Instance, d Definition) bool {
	name := d.Name
	if d.Type == Code {
		name = strings.TrimSuffix(name, "@"+d.Version)
	}
	switch {
	case f.State != "" && f.State != s.State,
		f.Name != "" && f.Name != name,
		f.Tenant != "" && f.Tenant != i.Tenant,
		f.InDoubt && len(s.StepsInDoubt) == 0,
		f.UncoveredSignals && len(s.UncoveredSignals) == 0,
		f.Unsettled && !s.Unsettled(),
		(f.UncoveredSignals || f.Unsettled) && f.BusinessKey != "" && f.BusinessKey != s.BusinessKey,
		f.UnreadSignals && len(s.UnreadSignals) == 0:
		return false
	}
	includeNested := f.InDoubt || f.UnreadSignals || f.UncoveredSignals || f.Unsettled
	return i.ParentID == "" || includeNested
}

// undoFailure returns the value of Summary.UndoFailure, or "" if no compensation is in a failed state.
func undoFailure(h *history.History) string {
	for _, r := range slices.Backward(h.Rows()) {
		if !r.IsCompensation() || r.Failure == nil {
			continue
		}
		latestUndo := h.Undo(&machine.Row{ID: r.CompensatedFor})
		if latestUndo.Status != machine.Succeeded {
			return r.Name + ": " + r.Failure.Message
		}
	}
	return ""
}

// List lists sagas like SQL.List, but without an open store. It is intended for tools: it only reads, and does not take
// the lease of cfg.Node.
func List(ctx context.Context, cfg Config, f Filter) iter.Seq2[Summary, error] {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return func(yield func(Summary, error) bool) { yield(Summary{}, err) }
	}
	return s.List(ctx, f)
}

// EarlySignals lists signals like SQL.EarlySignals, but without an open store. It is intended for tools: it only reads,
// and does not take the lease of cfg.Node.
func EarlySignals(ctx context.Context, cfg Config, tenant string) ([]Signal, error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return s.EarlySignals(ctx, tenant)
}

const (
	// listPage is the number of sagas that List loads at once.
	listPage = 100
	// maxListScan limits the number of ids that one scan of the table returns.
	maxListScan = 100_000
)

// listPosition is a saga's place in the order of List. Ids alone have no order, because they may be XIDs.
type listPosition struct{ started, id string }

// List implements Lister. Only a filter with a business key can use an index; all other filters scan the table.
func (s *SQL) List(ctx context.Context, f Filter) iter.Seq2[Summary, error] {
	return func(yield func(Summary, error) bool) {
		if err := s.list(ctx, f, func(found Summary) bool { return yield(found, nil) }); err != nil {
			yield(Summary{}, err)
		}
	}
}

func (s *SQL) list(ctx context.Context, f Filter, yield func(Summary) bool) error {
	if err := f.validate(); err != nil {
		return err
	}
	readNotices := sync.OnceValues(func() (map[string][]machine.Notice, error) { return s.retryNotices(ctx) })
	definitions := s.newDefinitionCache()
	for ids, err := range s.pagesOf(ctx, f) {
		if err != nil {
			return fmt.Errorf("saga log: list sagas: %w", err)
		}
		logs, err := s.loadAll(ctx, ids, true /* skipUnreadable */)
		if err != nil {
			return err
		}
		// Restore the order of the page, which loadAll does not keep.
		slices.SortFunc(logs, func(a, b *machine.Log) int {
			return slices.Index(ids, a.Instance.ID) - slices.Index(ids, b.Instance.ID)
		})
		for _, log := range logs {
			d, err := definitions.of(ctx, log.Instance)
			if err != nil {
				return err
			}
			summary, matches, err := f.summarize(ctx, s, log, d)
			if err != nil {
				return err
			}
			if !matches {
				continue
			}
			if summary.UndoFailure != "" {
				notices, err := readNotices()
				if err != nil {
					return err
				}
				summary.Retrying = len(retriesOf(log.Instance, notices[summary.ID])) > 0
			}
			if !yield(summary) {
				return nil
			}
		}
	}
	return nil
}

// pagesOf yields the ids of the sagas that may match a filter. The start time has no index, so each query scans the
// table. To keep these scans few, each returns ten times as many ids as the one before.
func (s *SQL) pagesOf(ctx context.Context, f Filter) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		var last listPosition
		for limit := listPage; ; limit = min(10*limit, maxListScan) {
			ids, err := s.scanIDs(ctx, f, &last, limit)
			if err != nil {
				yield(nil, err)
				return
			}
			for page := range slices.Chunk(ids, listPage) {
				if !yield(page, nil) {
					return
				}
			}
			if len(ids) < limit {
				return
			}
		}
	}
}

// definitionCache reads each definition once during a scan of the log.
type definitionCache struct {
	store *SQL
	byID  map[string]Definition
}

func (s *SQL) newDefinitionCache() definitionCache {
	return definitionCache{s, map[string]Definition{}}
}

// of returns the definition of an instance, or the zero value if the log lacks it.
func (c definitionCache) of(ctx context.Context, i *machine.Instance) (Definition, error) {
	if d, known := c.byID[i.MachineID]; known {
		return d, nil
	}
	d, err := c.store.ByID(ctx, i.MachineID)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return d, err
	}
	c.byID[i.MachineID] = d
	return d, nil
}

// scanIDs returns the ids of up to limit sagas that come after last and may match a filter, and advances last. summarize
// makes the exact check.
func (s *SQL) scanIDs(ctx context.Context, f Filter, last *listPosition, limit int) (ids []string, err error) {
	where := []string{"1 = 1"}
	var args []any
	addIf := func(wanted bool, condition string, values ...any) {
		if wanted {
			where = append(where, "("+strings.ReplaceAll(condition, "{ended}", "i.is_running = "+s.falseLiteral())+")")
			args = append(args, values...)
		}
	}
	hasRow := "EXISTS (SELECT 1 FROM {p}state_inst r WHERE " + s.equal("r.machine_inst_id", "i.id") + " AND "
	addIf(last.id != "", "i.gmt_started < ? OR i.gmt_started = ? AND i.id < ?", last.started, last.started, last.id)
	addIf(f.State != "", stateConditions[f.State])
	addIf(f.Tenant != "", "i.tenant_id = ?", f.Tenant)
	byOwnKey := f.BusinessKey != "" && !f.UncoveredSignals && !f.Unsettled // A nested saga's signals are listed under the outermost key.
	addIf(byOwnKey, "i.business_key IN (?, ?)", f.BusinessKey, shortKey(f.BusinessKey))
	addIf(byOwnKey, s.hasExactKey(), f.BusinessKey, shortKey(f.BusinessKey))
	// Compare only a prefix, because the stored name of a saga in code ends in a
	// version, as in "order@1".
	addIf(f.Name != "", "EXISTS (SELECT 1 FROM {p}state_machine_def d WHERE "+s.equal("d.id", "i.machine_id")+" AND SUBSTR(d.name, 1, "+
		fmt.Sprint(utf8.RuneCountInString(f.Name))+") = ?)", f.Name)
	inDoubt := stateConditions[StateSucceeded] + " AND " + hasRow + "r.status = 'UN')"
	unread := "{ended} AND " + hasRow + "r.status = 'RU' AND r.type = 'Signal')"
	uncovered := "{ended} AND NOT (" + stateConditions[StateSucceeded] + ") AND " + hasRow + "r.status = 'SU' AND r.type = 'Signal')"
	addIf(f.InDoubt, inDoubt)
	addIf(f.UnreadSignals, unread)
	addIf(f.UncoveredSignals, uncovered)
	addIf(f.Unsettled, inDoubt+" OR "+unread+" OR "+uncovered)
	query := fmt.Sprintf("SELECT i.id, i.gmt_started FROM {p}state_machine_inst i WHERE %s ORDER BY i.gmt_started DESC, i.id DESC LIMIT %d",
		strings.Join(where, " AND "), limit)
	err = s.forEachRow(ctx, query, args, func(r *record) error {
		*last = listPosition{r.text("gmt_started"), r.text("id")} // Do not parse the time: a damaged row must not end the list.
		if t, ok := r.columns["gmt_started"].(time.Time); ok {
			last.started = t.Format(timeLayout)
		}
		ids = append(ids, last.id)
		return nil
	})
	return ids, err
}

// List implements Lister.
func (m *Memory) List(ctx context.Context, f Filter) iter.Seq2[Summary, error] {
	return func(yield func(Summary, error) bool) {
		if err := f.validate(); err != nil {
			yield(Summary{}, err)
			return
		}
		m.mu.Lock()
		ids := slices.SortedFunc(maps.Keys(m.instances), func(a, b string) int {
			return cmp.Or(m.instances[a].Instance.Started.Compare(m.instances[b].Instance.Started), cmp.Compare(a, b))
		})
		m.mu.Unlock()
		for _, id := range slices.Backward(ids) {
			log, _ := m.Load(ctx, id) // This cannot fail, because a Memory never deletes an instance.
			d, _ := m.ByID(ctx, log.Instance.MachineID)
			found, matches, _ := f.summarize(ctx, m, log, d)
			keyMatches := f.BusinessKey == "" || f.BusinessKey == found.BusinessKey
			if !matches || !keyMatches {
				continue
			}
			if !yield(found, nil) {
				return
			}
		}
	}
}
