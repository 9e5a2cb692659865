package driver

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// namePrefix tells the coordinator that a transaction is a saga before it has a
// branch (org.apache.seata.common.Constants.SAGA_TRANS_NAME_PREFIX).
const namePrefix = "$Saga_"

// Begin activates a new instance. known is whether it will be logged; only then does it become a global transaction, whose
// XID is its id.
func (d *Driver) Begin(ctx context.Context, name string, known bool, timeout time.Duration) (id string, life context.Context, err error) {
	id = sagalog.NewID(time.Now())
	if d.Coordinator != nil && known {
		if id, err = d.Coordinator.Begin(ctx, namePrefix+name, timeout); err != nil {
			return "", nil, err
		}
	}
	if life, err = d.Claim(ctx, id); err != nil {
		d.abandon(ctx, id, known)
		return id, nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running[id].unlogged = !known
	return id, life, nil
}

// rootID is the XID of an instance: its own id, or for one inside another the part
// of ParentID that names the outer one.
func rootID(i *machine.Instance) string {
	if i.ParentID == "" {
		return i.ID
	}
	return i.ParentID[:max(strings.LastIndexByte(i.ParentID, ':'), 0)]
}

// RowID returns the id for a run without a branch. It is unique within its instance, ascending, and numeric, as a Java
// engine that continues the saga may report it as a branch.
func (d *Driver) RowID() string {
	const counterBits = 21
	n := d.rows.Add(1) & (1<<counterBits - 1)
	return strconv.FormatUint(uint64(time.Now().UnixMilli())<<counterBits|n, 10)
}

// Transaction is what the coordinator knows of an instance.
type Transaction struct {
	*Driver
	// XID is the global transaction of the outermost saga, or empty.
	XID string
	// Machine names the branches.
	Machine string
	// Root is the id of the outermost saga.
	Root string
	// Repeated marks an instance within a nested machine that has started so often that more branches would show nothing new.
	Repeated bool
}

func (t Transaction) hasBranches() bool { return t.XID != "" && !t.NoBranches && !t.Repeated }

// TransactionOf returns the Transaction of an instance. known is as for Begin.
func (d *Driver) TransactionOf(i *machine.Instance, name string, known bool) Transaction {
	t := Transaction{Driver: d, Machine: name, Root: rootID(i)}
	if d.Coordinator != nil && known {
		t.XID = rootID(i)
	}
	return t
}

// branchPause is how long no branches are registered or reported after the coordinator was unavailable. Otherwise each
// step would wait for it, until the saga timed out.
const branchPause = time.Minute

func (d *Driver) branchesPaused() bool {
	until := d.branchesPausedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// pauseIfUnavailable begins a branchPause if err means that no coordinator has answered, and reports whether it did.
func (d *Driver) pauseIfUnavailable(err error) bool {
	if !errors.Is(err, rm.ErrUnavailable) {
		return false
	}
	until := time.Now().Add(branchPause)
	d.branchesPausedUntil.Store(&until)
	return true
}

// Branch returns the id for a new run of a state: under a coordinator, that of a new branch with the data. Branches
// only show progress, so the saga continues without one if the coordinator is unavailable or accepts no more.
func (t Transaction) Branch(ctx context.Context, state, data string) (string, error) {
	life := t.Life(t.XID)
	if !t.hasBranches() || t.branchesPaused() || life != nil && life.atMaxBranches.Load() {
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

// Write makes a batch durable and reports what it means to the coordinator. branch
// returns the row that has the branch of a row that has ended, or nil.
func (t Transaction) Write(ctx context.Context, b *machine.Batch, timeout time.Duration, branch func(r *machine.Row) *machine.Row) error {
	if b.Empty() {
		return nil
	}
	t.AddNotices(b, timeout)
	if err := t.Log().Write(ctx, b); err != nil {
		return err
	}
	t.Tell(ctx, b, timeout, branch)
	return nil
}

// PostWith adds a notice to a batch, if the store keeps notices.
func (d *Driver) PostWith(b *machine.Batch, n machine.Notice) {
	if d.board != nil && !slices.Contains(b.Post, n) {
		b.Post = append(b.Post, n)
	}
}

// AddNotices adds the follow-up work to a batch that ends a saga: the report to the coordinator, or else the retry of a
// failed compensation. It also removes the request to undo that the run has carried out. Write calls it.
func (t Transaction) AddNotices(b *machine.Batch, timeout time.Duration) {
	i := b.Finish
	if t.board == nil || i == nil || i.ParentID != "" {
		return
	}
	if t.reportsEnd(i, timeout) {
		t.PostWith(b, unreported(i))
	}
	if t.retriesWithoutCoordinator(i) {
		t.PostWith(b, machine.EndNotice(machine.RetryUndo, i))
	}
	if b.Unless == nil && t.UndoCause(i.ID) != nil {
		b.Remove = []machine.Notice{undoRequest(i.ID, machine.UndoRequested)}
	}
}

// Tell reports what a written batch means to the coordinator.
func (t Transaction) Tell(ctx context.Context, b *machine.Batch, timeout time.Duration, branch func(r *machine.Row) *machine.Row) {
	if t.hasBranches() {
		for _, r := range b.Done {
			if first := branch(r); first != nil {
				t.reportBranch(ctx, r, first)
			}
		}
	}
	if t.reportsEnd(b.Finish, timeout) {
		t.reportEnd(ctx, b)
	}
}

// reportBranch reports how a run r ended; first is the one that has the branch.
func (t Transaction) reportBranch(ctx context.Context, r, first *machine.Row) {
	status := branchStatus(r)
	if status == protocol.BranchPhaseTwoCommitted && !t.ReportSuccess && r.RetriedFor == "" && r.Failure == nil { // else it was reported as failed
		return
	}
	t.report(ctx, first.ID, first.Name, status)
}

// ReportCorrected reports the success of a step, or of a compensation, that may have been reported as failed.
func (t Transaction) ReportCorrected(ctx context.Context, r *machine.Row) {
	if t.hasBranches() {
		t.report(ctx, cmp.Or(r.CompensatedFor, r.ID), r.Name, branchStatus(r))
	}
}

func (t Transaction) report(ctx context.Context, branch, state string, status protocol.BranchStatus) {
	id, err := strconv.ParseInt(branch, 10, 64)
	if err != nil || t.branchesPaused() { // it began without a coordinator, or there is none
		return
	}
	err = t.Coordinator.ReportBranch(ctx, rm.Report{Status: status,
		Branch: rm.Branch{XID: t.XID, ID: id, Type: protocol.TypeSaga, ResourceID: t.Machine + "#" + state}})
	if err == nil {
		return
	}
	level := slog.LevelDebug // a step that began without a branch is refused at each retry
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
