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

// Manager is the registry of this process's resources. The client passes it each phase-two request (the coordinator's
// request to commit or roll back a branch, which identifiers call an "order"), and Manager dispatches the request to
// the resource that it names. It is safe for concurrent use.
type Manager struct {
	log       *slog.Logger
	failures  *backlog.Failures
	mu        sync.RWMutex
	resources map[resourceKey]Resource
}

// resourceKey identifies a resource. It includes the branch type because AT and XA use the same ID for the same
// database.
type resourceKey struct {
	branchType protocol.BranchType
	id         string
}

// NewManager returns a Manager without resources. It logs failed phase-two requests to log, in summary if they keep
// failing, and counts them in the metrics qiao.backlog.size and qiao.backlog.age.
func NewManager(log *slog.Logger) *Manager {
	return &Manager{
		log:       log,
		failures:  backlog.NewFailures(backlog.PhaseTwo, log, failureExpiry),
		resources: make(map[resourceKey]Resource),
	}
}

// Close removes the failing branches from the metrics at once. Without it they expire within minutes.
func (m *Manager) Close() { m.failures.Clear() }

// Add registers r to receive the phase-two requests for its branch type and ID. It fails if an open resource with the
// same type and ID is already registered, because a request could then be meant for either of them.
func (m *Manager) Add(r Resource) error {
	key := resourceKey{r.BranchType(), r.ID()}
	if key.id == "" {
		return fmt.Errorf("add %s resource: it has no id; name it in its configuration", key.branchType)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if old, known := m.resources[key]; known && !isClosed(old) {
		return fmt.Errorf("add %s resource %q: already added; use one for the whole process, or close it first", key.branchType, protocol.HideCredentials(key.id))
	}
	m.resources[key] = r
	return nil
}

func isClosed(r Resource) bool {
	c, ok := r.(Closable)
	return ok && c.Closed()
}

// Remove unregisters r. Later phase-two requests for r fail with a retryable status.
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
		if !isClosed(r) {
			ids = append(ids, key.id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Left calls withdraw if no open resource has the ID that o names, for example because the resource was closed or
// removed. The client uses that callback to withdraw the resource from the coordinator. Add is blocked while withdraw
// runs, so the withdrawal is sent before the next registration of that ID.
func (m *Manager) Left(o protocol.BranchOrder, withdraw func()) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for key, r := range m.resources {
		if key.id == o.ResourceID && !isClosed(r) {
			return
		}
	}
	withdraw()
}

// DatabaseIDs returns the DatabaseID for each resource ID in ids, in the same order. The entry is "" for a resource
// that has no DatabaseID.
func (m *Manager) DatabaseIDs(ids []string) []string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	databaseIDs := make([]string, len(ids))
	for key, r := range m.resources {
		identifier, ok := r.(DatabaseTeller)
		if !ok {
			continue
		}
		if i := slices.Index(ids, key.id); i >= 0 {
			databaseIDs[i] = identifier.DatabaseID()
		}
	}
	return databaseIDs
}

// Sighting returns the most recent observation of which server is the primary of the database with this resource ID. It
// considers both the AT and the XA resource, and returns the zero value if neither has an observation.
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

// Handle executes a request from the coordinator and returns the response to send, or nil if the request takes no
// response.
//
// A BranchCommit or BranchRollback always gets a response, even if the resource fails or panics. Otherwise the
// coordinator would wait until its timeout. The response to a failed request includes the error's text, to help
// diagnose the failure.
func (m *Manager) Handle(ctx context.Context, request protocol.Message) protocol.Message {
	// An inquiry is Qiao's extension: the coordinator asks what this process is
	// doing for a transaction.
	if q, ok := ext.ParseInquiry(request); ok {
		return m.inquire(ctx, q).Answer(request)
	}
	switch o := request.(type) {
	case *protocol.BranchCommit:
		return &protocol.BranchCommitResult{BranchOutcome: m.runPhaseTwo(ctx, commitPhase, o.BranchOrder)}
	case *protocol.BranchRollback:
		return &protocol.BranchRollbackResult{BranchOutcome: m.runPhaseTwo(ctx, rollbackPhase, o.BranchOrder)}
	case *protocol.UndoLogDelete:
		if err := m.deleteUndo(ctx, o); err != nil {
			m.log.WarnContext(ctx, "undo logs not deleted", "resource", protocol.HideCredentials(o.ResourceID), "error", err)
		}
	default:
		m.log.Warn("not an order for a resource manager", "type", int(request.TypeCode()))
	}
	return nil
}

// inquire asks a resource about work that it does for a transaction outside of phase-two requests, such as running a
// saga. Most resources do no such work, and their report is empty.
func (m *Manager) inquire(ctx context.Context, q ext.Inquiry) (report ext.Report) {
	defer func() {
		if v := recover(); v != nil {
			report = ext.Report{Error: fmt.Sprint("panic: ", v)}
		}
	}()
	r, _ := m.find(q.Type, q.Resource) // r is nil if the resource is not in this process
	responder, ok := r.(ext.Responder)
	if !ok {
		return ext.Report{}
	}
	report, err := responder.Inquire(ctx, q.XID)
	if err != nil {
		report.Error = errdoc.Strip(err.Error())
	}
	return report
}

// phaseTwoDirection describes one direction of phase two, commit or rollback: the Resource method to call, and the statuses and
// error codes to respond with.
type phaseTwoDirection struct {
	name                         string
	call                         func(Resource, context.Context, Branch) (protocol.BranchStatus, error)
	done, retryable, unretryable protocol.BranchStatus
	// notFound is the status for a branch that the resource cannot find. It is retryable, and the coordinator decides
	// when to give up.
	notFound protocol.BranchStatus
	// The protocol has codes for a failed rollback only.
	retryableCode, unretryableCode protocol.ExceptionCode
}

var (
	commitPhase = phaseTwoDirection{
		name: "commit", call: Resource.Commit,
		done:        protocol.BranchPhaseTwoCommitted,
		retryable:   protocol.BranchPhaseTwoCommitFailedRetryable,
		unretryable: protocol.BranchPhaseTwoCommitFailedUnretryable,
		notFound:    protocol.BranchPhaseTwoCommitFailedXAERNOTARetryable,
	}
	rollbackPhase = phaseTwoDirection{
		name: "rollback", call: Resource.Rollback,
		done:            protocol.BranchPhaseTwoRollbacked,
		retryable:       protocol.BranchPhaseTwoRollbackFailedRetryable,
		unretryable:     protocol.BranchPhaseTwoRollbackFailedUnretryable,
		notFound:        protocol.BranchPhaseTwoRollbackFailedXAERNOTARetryable,
		retryableCode:   protocol.ExceptionBranchRollbackFailedRetriable,
		unretryableCode: protocol.ExceptionBranchRollbackFailedUnretriable,
	}
)

// runPhaseTwo commits or rolls back the branch that o names, and converts the resource's result to a response. An unexpected
// status is treated as a retryable failure.
func (m *Manager) runPhaseTwo(ctx context.Context, p phaseTwoDirection, o protocol.BranchOrder) protocol.BranchOutcome {
	response := protocol.BranchOutcome{TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID}
	a := m.newAttempt(p, o)
	a.missing.Context = ctx
	if o.Type != protocol.TypeSaga { // a saga's steps run inside the request, and may take long
		a.watch(ctx)
	}
	status, err := m.callResource(&a.missing, p, o)
	a.stopWatching()

	// Any known status is valid for a saga: a commit request may end in compensation, and a rollback request in
	// success.
	isSaga := o.Type == protocol.TypeSaga
	validStatus := status == p.done || (isSaga && status != protocol.BranchUnknown)
	if err == nil && validStatus {
		response.Status = status
		// The resource has found that its database lost the branch. The status stays
		// a success, so the coordinator does not retry. The result is a failure only
		// because no other result can carry a message.
		if a.missing.Marked() {
			response.TxResult = protocol.Failure(protocol.ExceptionUnknown, ext.Missing)
		}
		a.clearFailure(ctx)
		return response
	}

	if err == nil {
		err = fmt.Errorf("the resource answered %s to %s", status, p.name)
	}
	status = p.failureStatus(status, isSaga)
	final := status == p.unretryable
	code := p.retryableCode
	if final {
		code = p.unretryableCode
	}
	m.reportFailure(ctx, a, status, final, err)
	response.TxResult = protocol.Failure(code, rowdiff.Message(err))
	response.Status = status
	return response
}

// failureStatus returns the status of the response to a failed request, given the status that the resource
// returned.
func (p phaseTwoDirection) failureStatus(status protocol.BranchStatus, isSaga bool) protocol.BranchStatus {
	switch {
	case status == p.unretryable, status == p.notFound:
		return status
	case isSaga && status != p.done && status != protocol.BranchUnknown:
		return status // the application drives a saga, so the saga chooses its own status
	}
	return p.retryable
}

// callResource finds the resource and calls its Commit or Rollback. A panic in the resource is returned as a retryable failure,
// so that it does not crash a process that also serves other transactions.
func (m *Manager) callResource(ctx context.Context, p phaseTwoDirection, o protocol.BranchOrder) (status protocol.BranchStatus, err error) {
	resourceType := o.Type
	if c, _ := ext.ParseCancelOnly(o.ApplicationData); c.Call != 0 { // a TCC branch that compensates a failed call
		resourceType = protocol.TypeSagaAnnotation
	}
	r, err := m.find(resourceType, o.ResourceID)
	if err != nil {
		return p.retryable, err
	}
	defer func() {
		if v := recover(); v != nil {
			status = p.retryable
			panicked := fmt.Errorf("%s of resource %q panicked: %v", p.name, protocol.HideCredentials(o.ResourceID), v)
			err = &panicError{error: panicked, value: v, stack: debug.Stack()}
		}
	}()
	return p.call(r, ctx, Branch{
		XID: o.XID, ID: o.BranchID, Type: o.Type, ResourceID: o.ResourceID, ApplicationData: o.ApplicationData,
	})
}

// deleteUndo asks a resource to delete its undo logs that are older than o.SaveDays.
// It ignores a negative number of days. It also ignores the request if the resource
// is not in this process or keeps no undo logs. That case is normal: Seata's
// coordinator also sends the request for TCC actions, and for resources of the
// application's other processes
// (org.apache.seata.server.coordinator.DefaultCoordinator,
// org.apache.seata.core.rpc.netty.ChannelManager).
func (m *Manager) deleteUndo(ctx context.Context, o *protocol.UndoLogDelete) (err error) {
	r, err := m.find(o.Type, o.ResourceID)
	if err != nil {
		return nil // the resource is not in this process
	}
	cleaner, ok := r.(UndoCleaner)
	if !ok || o.SaveDays < 0 {
		return nil
	}
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return cleaner.DeleteUndo(ctx, time.Duration(o.SaveDays)*24*time.Hour)
}
