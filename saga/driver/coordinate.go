package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// namePrefix begins the name of a saga's global transaction. It lets the coordinator recognize a saga even before the
// saga has a branch. See org.apache.seata.common.Constants.SAGA_TRANS_NAME_PREFIX.
const namePrefix = "$Saga_"

// Begin chooses the id of a new saga and activates the saga, that is, records that
// this process runs it. It returns the id and the context of the run, as Claim does.
//
// logged is true if the saga will be written to the log. Only a logged saga becomes a global transaction, and its id is
// then the XID.
func (d *Driver) Begin(ctx context.Context, name string, logged bool, timeout time.Duration) (id string, runCtx context.Context, err error) {
	if err := RefuseInTransaction(ctx); err != nil {
		return "", nil, err
	}
	id = sagalog.NewID(time.Now())
	if d.Coordinator != nil && logged {
		id, err = d.Coordinator.Begin(ctx, namePrefix+name, timeout)
		if err != nil {
			return "", nil, err
		}
	}
	runCtx, err = d.Claim(ctx, id)
	if err != nil {
		d.abandon(ctx, id, logged) // End the global transaction, if one was begun.
		return id, nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running[id].unlogged = !logged
	return id, runCtx, nil
}

// RefuseInTransaction returns ErrInTransaction if work with ctx is expected to roll back with a global transaction. A saga's
// step and a TCC try are not refused, because the application's own compensation or cancel undoes their work.
func RefuseInTransaction(ctx context.Context) error {
	if xid.ActiveType(ctx) != xid.TypeAT {
		return nil
	}
	return fmt.Errorf("%w: call it after Run has returned, or from the handler of a message in the outbox; "+
		"if it does not depend on %s, pass the context of tm.Suspend", ErrInTransaction, xid.Active(ctx))
}

// rootID returns the id of the saga that an instance belongs to, which is the XID under a coordinator. For a top-level
// instance, that is the instance's id. For a nested instance, it is ParentID without the row id at the end.
func rootID(i *machine.Instance) string {
	if i.ParentID == "" {
		return i.ID
	}
	rowIDStart := max(strings.LastIndexByte(i.ParentID, ':'), 0)
	return i.ParentID[:rowIDStart]
}

// RowID returns the id for a log row that has no branch at the coordinator. The ids ascend, and are unique within an
// instance. They are numeric because a Java engine that continues the saga may report a row's id as a branch id.
//
// An id has the current time in milliseconds in its high bits, and a counter in its low bits.
func (d *Driver) RowID() string {
	const counterBits = 21
	count := d.rowCounter.Add(1) & (1<<counterBits - 1)
	millis := uint64(time.Now().UnixMilli())
	return strconv.FormatUint(millis<<counterBits|count, 10)
}

// Transaction is a Driver bound to one saga instance. An engine uses it to register the instance's branches, write its
// batches, call its services and report its end. It also works without a coordinator, in which case XID is empty.
type Transaction struct {
	*Driver
	// XID is the id of the outermost saga's global transaction, or empty if there is none.
	XID string
	// Machine is the name of the saga's definition. The resource id of a branch is "<Machine>#<state>".
	Machine string
	// Root is the id of the outermost saga.
	Root string
	// Repeated is set for a nested instance whose parent has already started it many times. The instance registers no
	// branches, because they would show nothing new.
	Repeated bool
}

// hasBranches reports whether the instance registers its states as branches at the coordinator.
func (t Transaction) hasBranches() bool { return t.XID != "" && !t.NoBranches && !t.Repeated }

// TransactionOf returns the Transaction of an instance, whose definition has the given name. logged is true if the
// instance is written to the log.
func (d *Driver) TransactionOf(i *machine.Instance, name string, logged bool) Transaction {
	t := Transaction{Driver: d, Machine: name, Root: rootID(i)}
	if d.Coordinator != nil && logged {
		t.XID = rootID(i)
	}
	return t
}

// branchPause is how long the driver stops registering and reporting branches after it has found the coordinator
// unavailable. Without the pause, every step would wait for the coordinator, until the saga timed out.
const branchPause = time.Minute

func (d *Driver) branchesPaused() bool {
	until := d.branchesPausedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// pauseIfUnavailable starts a branchPause if err means that no coordinator has responded. It reports whether it did.
func (d *Driver) pauseIfUnavailable(err error) bool {
	if !errors.Is(err, rm.ErrUnavailable) {
		return false
	}
	until := time.Now().Add(branchPause)
	d.branchesPausedUntil.Store(&until)
	return true
}

// Branch returns the id for the log row of a state that is about to run. Under a coordinator, it registers a branch
// with the given application data and returns the branch id. Otherwise it returns a RowID.
//
// Branches only show the saga's progress. So if the coordinator is unavailable or accepts no more branches, Branch
// returns a RowID too, and the saga continues.
func (t Transaction) Branch(ctx context.Context, state, data string) (string, error) {
	life := t.Life(t.XID)
	if !t.hasBranches() || t.branchesPaused() {
		return t.RowID(), nil
	}
	if life != nil && life.atMaxBranches.Load() {
		return t.RowID(), nil
	}

	id, err := t.Coordinator.RegisterBranch(ctx, rm.Registration{
		XID: t.XID, Type: protocol.TypeSaga, ResourceID: t.Machine + "#" + state,
		ApplicationData: data, RequestKey: sagalog.NewID(time.Now()),
	})
	if t.pauseIfUnavailable(err) {
		t.Logger.Info("saga: no coordinator answers; states run without branches", "saga", t.XID, "state", state, "for", branchPause, "error", err)
		return t.RowID(), nil
	}
	if ext.CodeOf(err) == ext.CodeMaxBranches {
		if life != nil && !life.atMaxBranches.Swap(true) {
			t.Logger.Info("saga: max-branches is reached; further states run without branches", "saga", t.XID, "state", state)
		}
		return t.RowID(), nil
	}
	if err != nil {
		return "", err
	}
	return strconv.FormatInt(id, 10), nil
}

// Write stores a batch in the log, and then reports the finished rows and the end of the saga to the coordinator. See
// Tell for the other parameters.
func (t Transaction) Write(ctx context.Context, b *machine.Batch, timeout time.Duration, branchRowOf func(r *machine.Row) *machine.Row) error {
	if b.Empty() {
		return nil
	}
	t.AddNotices(b, timeout)
	if err := t.Log().Write(ctx, b); err != nil {
		return err
	}
	t.Tell(ctx, b, timeout, branchRowOf)
	return nil
}

// PostWith adds a notice to a batch. A batch is one atomic write to the log, and a
// notice is a task that is stored in the log for any node to carry out. PostWith
// does nothing if the store does not support notices, or if the batch already
// contains the notice.
func (d *Driver) PostWith(b *machine.Batch, n machine.Notice) {
	if d.noticeBoard != nil && !slices.Contains(b.Post, n) {
		b.Post = append(b.Post, n)
	}
}

// AddNotices adds notices for follow-up work to a batch that ends a top-level saga. With a coordinator, that work is to
// report the end. Without one, it is to retry a failed compensation. If the run has carried out a request to undo the
// saga, the batch also removes that request. Write calls AddNotices.
func (t Transaction) AddNotices(b *machine.Batch, timeout time.Duration) {
	i := b.Finish
	if t.noticeBoard == nil || i == nil || i.ParentID != "" {
		return
	}
	if t.reportsEnd(i, timeout) {
		t.PostWith(b, unreportedNotice(i))
	}
	if t.retriesWithoutCoordinator(i) {
		t.PostWith(b, machine.EndNotice(machine.RetryUndo, i))
	}
	if b.Unless == nil && t.UndoCause(i.ID) != nil { // A batch with Unless ends the saga only if no undo is requested.
		b.Remove = []machine.Notice{undoRequest(i.ID, machine.UndoRequested)}
	}
}

// Tell reports a batch that is already in the log to the coordinator: the status of each finished row, and the end of
// the saga if the batch contains it.
//
// timeout is the saga's timeout. branchRowOf maps a finished row to the row whose id is the branch id, such as the
// first attempt of a retried state. It returns nil if there is no branch to report.
func (t Transaction) Tell(ctx context.Context, b *machine.Batch, timeout time.Duration, branchRowOf func(r *machine.Row) *machine.Row) {
	if t.hasBranches() {
		for _, r := range b.Done {
			if branchRow := branchRowOf(r); branchRow != nil {
				t.reportBranch(ctx, r, branchRow)
			}
		}
	}
	if t.reportsEnd(b.Finish, timeout) {
		t.reportEnd(ctx, b)
	}
}

// reportBranch reports the outcome of the finished row r as the status of its branch. branchRow is the row whose id is
// the branch id.
func (t Transaction) reportBranch(ctx context.Context, r, branchRow *machine.Row) {
	status := branchStatus(r)
	neverFailed := r.RetriedFor == "" && r.Failure == nil
	if status == protocol.BranchPhaseTwoCommitted && !t.ReportSuccess && neverFailed {
		// A success needs no report, unless an earlier failure was reported for the branch.
		return
	}
	t.sendBranchStatus(ctx, branchRow.ID, branchRow.Name, status)
}

// ReportCorrected reports the success of a step or compensation whose branch may have been reported as failed before.
func (t Transaction) ReportCorrected(ctx context.Context, r *machine.Row) {
	if t.hasBranches() {
		t.sendBranchStatus(ctx, cmp.Or(r.CompensatedFor, r.ID), r.Name, branchStatus(r))
	}
}

// sendBranchStatus sends the status of a branch to the coordinator. Branches only show progress, so an error is merely logged.
func (t Transaction) sendBranchStatus(ctx context.Context, branchID, state string, status protocol.BranchStatus) {
	id, err := strconv.ParseInt(branchID, 10, 64)
	if err != nil { // The row was begun without a coordinator.
		return
	}
	if t.branchesPaused() { // The coordinator is unavailable.
		return
	}
	err = t.Coordinator.ReportBranch(ctx, rm.Report{Status: status,
		Branch: rm.Branch{XID: t.XID, ID: id, Type: protocol.TypeSaga, ResourceID: t.Machine + "#" + state}})
	if err == nil {
		return
	}
	// If the step began without a branch, the coordinator refuses the report of each retry, so log quietly.
	level := slog.LevelDebug
	if t.pauseIfUnavailable(err) {
		level = slog.LevelInfo
	}
	t.Logger.Log(ctx, level, "saga: a branch's status was not reported", "saga", t.XID, "state", state, "error", err)
}

func branchStatus(r *machine.Row) protocol.BranchStatus {
	switch {
	case r.CompensatedFor != "" && r.Status == machine.Succeeded:
		return protocol.BranchPhaseTwoRollbacked
	case r.CompensatedFor != "":
		return protocol.BranchPhaseTwoRollbackFailedRetryable
	case r.Status == machine.Succeeded:
		return protocol.BranchPhaseTwoCommitted
	case r.Status == machine.Failed, r.Status == machine.Unknown:
		return protocol.BranchPhaseOneFailed
	}
	return protocol.BranchUnknown
}
