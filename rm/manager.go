package rm

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Manager knows the resources of this process and hands each phase-two request to the resource that it names. It is
// safe for concurrent use.
type Manager struct {
	log       *slog.Logger
	failures  *backlog.Failures
	mu        sync.RWMutex
	resources map[resourceKey]Resource
}

// resourceKey: AT and XA give one database the same id.
type resourceKey struct {
	kind protocol.BranchType
	id   string
}

// NewManager returns a Manager without resources. It logs failed phase-two requests to log, in summary if they keep
// failing, and counts them in the metrics qiao.backlog.size and qiao.backlog.age.
func NewManager(log *slog.Logger) *Manager {
	return &Manager{log: log, failures: backlog.NewFailures(backlog.PhaseTwo, log, failureExpiry), resources: make(map[resourceKey]Resource)}
}

// Close removes the failing branches from the metrics at once. Without it they expire within minutes.
func (m *Manager) Close() { m.failures.Clear() }

// Add makes r the receiver of its phase-two requests. It fails when another resource of that type and id is known and
// not closed, since their requests could not be told apart.
func (m *Manager) Add(r Resource) error {
	key := resourceKey{r.BranchType(), r.ID()}
	if key.id == "" {
		return fmt.Errorf("add %s resource: it has no id; name it in its configuration", key.kind)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if old, known := m.resources[key]; known && !closed(old) {
		return fmt.Errorf("add %s resource %q: already added; use one for the whole process, or close it first", key.kind, protocol.HideCredentials(key.id))
	}
	m.resources[key] = r
	return nil
}

func closed(r Resource) bool {
	c, ok := r.(Closable)
	return ok && c.Closed()
}

// Remove forgets r; later phase-two requests for it are answered as retryable failures.
func (m *Manager) Remove(r Resource) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.resources, resourceKey{r.BranchType(), r.ID()})
}

// IDs returns the ids of all resources that are open, sorted and without duplicates.
func (m *Manager) IDs() []string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	ids := make([]string, 0, len(m.resources))
	for key, r := range m.resources {
		if !closed(r) {
			ids = append(ids, key.id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Left calls tell if the resource that o names was closed or removed. No resource is added during the call, so a
// withdrawal that tell sends precedes the next registration of that id.
func (m *Manager) Left(o protocol.BranchOrder, tell func()) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for key, r := range m.resources {
		if key.id == o.ResourceID && !closed(r) {
			return
		}
	}
	tell()
}

// DatabaseIDs returns the DatabaseID of each of these resources, or "" for one that has none.
func (m *Manager) DatabaseIDs(ids []string) []string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	all := make([]string, len(ids))
	for key, r := range m.resources {
		if teller, ok := r.(DatabaseTeller); ok {
			if i := slices.Index(ids, key.id); i >= 0 {
				all[i] = teller.DatabaseID()
			}
		}
	}
	return all
}

// Sighting returns the latest one of the resources with this id.
func (m *Manager) Sighting(id string) (latest ext.Sighting) {
	for _, kind := range []protocol.BranchType{protocol.TypeAT, protocol.TypeXA} {
		r, _ := m.find(kind, id)
		if s, ok := r.(ext.Sighter); ok && s.Sighting().At.After(latest.At) {
			latest = s.Sighting()
		}
	}
	return latest
}

func (m *Manager) find(kind protocol.BranchType, id string) (Resource, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	r, ok := m.resources[resourceKey{kind, id}]
	if !ok {
		return nil, fmt.Errorf("no %s resource %q in this process: start the one that has it, or register it here when the process starts", kind, protocol.HideCredentials(id))
	}
	return r, nil
}

// Handle executes a phase-two request and returns the answer to send, or nil for a request that has none. A
// BranchCommit or BranchRollback is always answered, whatever the resource does: a coordinator that gets no response
// waits for its time-out. A failure's text travels in the answer, as evidence.
func (m *Manager) Handle(ctx context.Context, order protocol.Message) protocol.Message {
	if q, ok := ext.ParseInquiry(order); ok {
		return m.inquire(ctx, q).Answer(order)
	}
	switch o := order.(type) {
	case *protocol.BranchCommit:
		return &protocol.BranchCommitResult{BranchOutcome: m.finish(ctx, commitPhase, o.BranchOrder)}
	case *protocol.BranchRollback:
		return &protocol.BranchRollbackResult{BranchOutcome: m.finish(ctx, rollbackPhase, o.BranchOrder)}
	case *protocol.UndoLogDelete:
		if err := m.deleteUndo(ctx, o); err != nil {
			m.log.WarnContext(ctx, "undo logs not deleted", "resource", protocol.HideCredentials(o.ResourceID), "error", err)
		}
	default:
		m.log.Warn("not an order for a resource manager", "type", int(order.TypeCode()))
	}
	return nil
}

// inquire asks a resource about the work that it does outside of phase-two requests. Most do none.
func (m *Manager) inquire(ctx context.Context, q ext.Inquiry) (report ext.Report) {
	defer func() {
		if v := recover(); v != nil {
			report = ext.Report{Error: fmt.Sprint("panic: ", v)}
		}
	}()
	r, _ := m.find(q.Type, q.Resource)
	if r, ok := r.(ext.Responder); ok {
		var err error
		if report, err = r.Inquire(ctx, q.XID); err != nil {
			report.Error = errdoc.Strip(err.Error())
		}
	}
	return report
}

// phase is one of the two ways in which phase two can go.
type phase struct {
	name                         string
	call                         func(Resource, context.Context, Branch) (protocol.BranchStatus, error)
	done, retryable, unretryable protocol.BranchStatus
	// notFound is retryable, too: the coordinator knows when to give up.
	notFound protocol.BranchStatus
	// The protocol has codes for a failed rollback only.
	retryableCode, unretryableCode protocol.ExceptionCode
}

var (
	commitPhase = phase{
		name: "commit", call: Resource.Commit,
		done:        protocol.BranchPhaseTwoCommitted,
		retryable:   protocol.BranchPhaseTwoCommitFailedRetryable,
		unretryable: protocol.BranchPhaseTwoCommitFailedUnretryable,
		notFound:    protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable,
	}
	rollbackPhase = phase{
		name: "rollback", call: Resource.Rollback,
		done:            protocol.BranchPhaseTwoRollbacked,
		retryable:       protocol.BranchPhaseTwoRollbackFailedRetryable,
		unretryable:     protocol.BranchPhaseTwoRollbackFailedUnretryable,
		notFound:        protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable,
		retryableCode:   protocol.ExceptionBranchRollbackFailedRetriable,
		unretryableCode: protocol.ExceptionBranchRollbackFailedUnretriable,
	}
)

func (m *Manager) finish(ctx context.Context, p phase, o protocol.BranchOrder) protocol.BranchOutcome {
	answer := protocol.BranchOutcome{TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID}
	a := m.newAttempt(p, o)
	a.missing.Context = ctx
	if o.Type != protocol.TypeSaga { // a saga's steps run inside the request, and may take long
		a.watch(ctx)
	}
	status, err := m.call(&a.missing, p, o)
	a.stopWatching()
	switch {
	case err == nil && status == p.done, err == nil && o.Type == protocol.TypeSaga && status != protocol.BranchUnknown:
		answer.Status = status // a saga that is ordered forward may come back, and the reverse
		if a.missing.Marked() {
			answer.TxResult = protocol.Failure(protocol.ExceptionUnknown, ext.Missing)
		}
		a.done(ctx)
		return answer
	case err == nil:
		err = fmt.Errorf("the resource answered %s to %s", status, p.name)
	}
	code := p.unretryableCode
	if status != p.unretryable {
		code = p.retryableCode
		drivenByClient := o.Type == protocol.TypeSaga && status != p.done && status != protocol.BranchUnknown
		if status != p.notFound && !drivenByClient {
			status = p.retryable
		}
	}
	m.report(ctx, a, status, status == p.unretryable, err)
	answer.TxResult = protocol.Failure(code, rowdiff.Message(err))
	answer.Status = status
	return answer
}

// call runs the resource's code. A panic there must not end the process, which
// serves other transactions: it counts as a retryable failure.
func (m *Manager) call(ctx context.Context, p phase, o protocol.BranchOrder) (status protocol.BranchStatus, err error) {
	r, err := m.find(o.Type, o.ResourceID)
	if err != nil {
		return p.retryable, err
	}
	defer func() {
		if v := recover(); v != nil {
			status = p.retryable
			err = &panicError{fmt.Errorf("%s of resource %q panicked: %v", p.name, protocol.HideCredentials(o.ResourceID), v), v, debug.Stack()}
		}
	}()
	return p.call(r, ctx, Branch{
		XID: o.XID, ID: o.BranchID, Type: o.Type, ResourceID: o.ResourceID, ApplicationData: o.ApplicationData,
	})
}

// deleteUndo ignores a request for a resource that has no undo logs here: Seata's coordinator sends it for TCC
// actions too, and for resources of other processes of the application
// (org.apache.seata.server.coordinator.DefaultCoordinator, org.apache.seata.core.rpc.netty.ChannelManager).
func (m *Manager) deleteUndo(ctx context.Context, o *protocol.UndoLogDelete) (err error) {
	r, err := m.find(o.Type, o.ResourceID)
	cleaner, ok := r.(UndoCleaner)
	if err != nil || !ok || o.SaveDays < 0 {
		return nil
	}
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return cleaner.DeleteUndo(ctx, time.Duration(o.SaveDays)*24*time.Hour)
}
