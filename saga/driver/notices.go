package driver

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// A notice is a task that is stored in the saga log, for any node (process) that can
// carry it out. This file reads the notices and acts on them. Their kinds are:
//   - UndoRequested and TimedOut: undo the saga.
//   - Signalled: wake the saga, because a signal has been stored for it.
//   - Unreported: report the saga's end to the coordinator.
//   - RetryUndo: retry a compensation that has failed.
//   - CheckSignals: look for signals that the saga did not read before it ended.
//
// The last three are written when the saga ends. Their Tag identifies that end,
// because a saga can be restarted and end again.

const (
	// PollInterval is how often a node reads the notices for the sagas that it runs.
	PollInterval = time.Second
	// reconcileInterval is how often a node looks for overdue notices, which the saga's own node has not handled.
	reconcileInterval = 5 * time.Second
	// signalExpiry is the minimum time for which the notice of a signal stays in the log if no node handles it.
	signalExpiry = time.Minute
	// forgetInterval is how often a node checks whether other nodes have finished the sagas that failed on this node.
	forgetInterval = time.Minute
)

// Engines is the interface through which the driver has the saga engines act on notices.
type Engines interface {
	// CanRun reports whether this process has the code of a definition.
	CanRun(ctx context.Context, definition string) bool
	// Undo carries out a request to undo a saga that has ended.
	Undo(ctx context.Context, request machine.Notice) error
	// Wake makes an instance read its signals. It reports whether the instance is waiting for a signal in this process.
	Wake(id string) bool
	// RetryUndo repeats the failed compensation of a saga, unless its instance has changed since log was read.
	RetryUndo(ctx context.Context, log *machine.Log) error
	// CheckSignals passes the unread signals of an ended saga to the application, and then removes the notice.
	CheckSignals(ctx context.Context, i *machine.Instance, notice machine.Notice)
}

// WatchNotices starts two background loops that act on the notices in the log until the driver closes. The fast loop
// (ownNotices) serves the sagas that run on this node. The slow loop (overdueNotices) handles the remaining notices.
// WatchNotices does nothing if the store does not support notices.
func (d *Driver) WatchNotices(ctx context.Context, engines Engines) {
	if d.noticeBoard == nil {
		return
	}
	d.stopObserving = backlog.Observe(d.sampleUnowned)
	own := &ownNotices{d: d, engines: engines, lastRead: time.Now()}
	d.Every(ctx, PollInterval, own.poll)
	overdue := &overdueNotices{d: d, engines: engines, lastForgotten: time.Now(), retrySlots: make(chan struct{}, d.Parallel)}
	d.Every(ctx, reconcileInterval, overdue.reconcile)
}

// SignalNotice returns the notice to write together with a signal, so that the node that runs the saga wakes it. It
// returns nil if this process runs the saga, or if the store does not support notices.
func (d *Driver) SignalNotice(id string) []machine.Notice {
	if d.noticeBoard == nil || d.Life(id) != nil {
		return nil
	}
	// The random tag, of 40 bits, distinguishes the notices of several signals to one saga.
	tag := strconv.FormatUint(rand.Uint64()>>24, 36)
	return []machine.Notice{{Kind: machine.Signalled, Instance: id, Tag: tag}}
}

// MayHaveMissedSignals reports whether a signal may have been stored since the previous call without waking its saga.
// That happens if the store has no notices, or if notices may have expired unread. The caller must then poll the log for
// the signals themselves.
func (d *Driver) MayHaveMissedSignals() bool {
	return d.noticeBoard == nil || d.noticesMissed.Swap(false)
}

// nodeLister is a Store that knows the nodes that share it. sagalog.SQL implements it.
type nodeLister interface {
	OutdatedNodes(ctx context.Context) ([]string, error)
}

// reportOutdatedNodes logs a warning while a node that knows no notices is alive. The signals that such a node sends
// wake no saga, and wait until the poll of the waiting sagas finds them.
func (d *Driver) reportOutdatedNodes(ctx context.Context) error {
	const task = "outdated nodes"
	store, ok := d.Store.(nodeLister)
	if !ok {
		return nil
	}
	nodes, err := store.OutdatedNodes(ctx)
	if err != nil {
		return err
	}
	if len(nodes) == 0 {
		d.failures.takeovers.Done(ctx, d.Application, task)
		return nil
	}
	d.failures.takeovers.Failed(ctx, d.Application, task, "saga: a node of an unsupported version of Qiao uses this log; "+
		"its signals arrive late, and its running sagas cannot be undone from other nodes", "nodes", nodes, "remedy", "stop or upgrade these nodes")
	return nil
}

func (d *Driver) runsNoSagas() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.running) == 0
}

// readInstances reads instances by their ids.
func (d *Driver) readInstances(ctx context.Context, ids []string) (map[string]*machine.Instance, error) {
	all, err := d.noticeBoard.Instances(ctx, ids)
	byID := make(map[string]*machine.Instance, len(all))
	for _, i := range all {
		byID[i.ID] = i
	}
	return byID, err
}

// ownNotices passes notices to the sagas that this node runs.
type ownNotices struct {
	d        *Driver
	engines  Engines
	lastRead time.Time
}

// poll runs one round, and reports whether the store is still open.
func (o *ownNotices) poll(ctx context.Context) bool {
	err := o.d.Poll(ctx, "notices", func() error { return o.read(ctx) })
	return !errors.Is(err, sagalog.ErrClosed)
}

// read passes the requests to undo and the signals to this node's sagas. It then
// removes the notices of the delivered signals, and the other notices whose work
// this node has completed (reports.acknowledged).
func (o *ownNotices) read(ctx context.Context) error {
	d := o.d
	var notices []machine.Notice
	if !d.runsNoSagas() {
		var err error
		notices, err = d.noticeBoard.Notices(ctx, machine.UndoRequested, machine.TimedOut, machine.Signalled)
		if err != nil {
			return err
		}
	}
	if time.Since(o.lastRead) > signalExpiry/2 {
		// The previous read was so long ago that other nodes may have removed notices of signals as expired.
		d.noticesMissed.Store(true)
	}
	o.lastRead = time.Now()
	var delivered []machine.Notice
	for _, n := range notices {
		switch {
		case n.Kind != machine.Signalled:
			d.UndoRunning(n.Instance, RollbackRequested())
		case o.engines.Wake(n.Instance), d.Life(n.Instance) != nil:
			// A saga that is active here but not waiting needs no wake-up: it reads its signals whenever it begins to
			// wait.
			delivered = append(delivered, n)
		}
	}
	return errors.Join(d.noticeBoard.RemoveNotices(ctx, delivered), d.removeAcknowledged(ctx))
}

// overdueNotices acts on the notices that were already in the log during its previous round. Usually the saga of an
// overdue notice has ended, or its node is gone.
type overdueNotices struct {
	d       *Driver
	engines Engines
	// firstSeen maps each notice of the previous round to the time when it was first read.
	firstSeen map[machine.Notice]time.Time
	// lastForgotten is when forgetFinished last ran.
	lastForgotten time.Time
	// retrySlots is a semaphore that limits the number of concurrent retries of compensations.
	retrySlots chan struct{}
}

// reconcile runs one round, and reports whether the store is still open.
func (o *overdueNotices) reconcile(ctx context.Context) bool {
	var reports []endReport
	err := o.d.Poll(ctx, "overdue notices", func() (err error) {
		reports, err = o.handleOverdue(ctx)
		if err != nil {
			return err
		}
		if err := o.d.reportOutdatedNodes(ctx); err != nil {
			return err
		}
		if time.Since(o.lastForgotten) < forgetInterval {
			return nil
		}
		o.lastForgotten = time.Now()
		return o.d.forgetFinished(ctx)
	})
	o.d.resendReports(ctx, reports)
	return !errors.Is(err, sagalog.ErrClosed)
}

// handleOverdue acts on the overdue notices. It removes obsolete notices, starts the requested undos of ended sagas, and
// starts their follow-up work. It returns the reports that the caller must send to the coordinator.
func (o *overdueNotices) handleOverdue(ctx context.Context) (reports []endReport, err error) {
	d := o.d
	overdue, obsolete, err := o.list(ctx)
	if err != nil {
		return nil, err
	}
	instances, err := d.readInstances(ctx, instanceIDsOf(overdue))
	if err != nil {
		return nil, err
	}
	var retries []machine.Notice
	for _, n := range overdue {
		i := instances[n.Instance]
		switch {
		case i == nil, i.Live && n.Kind == machine.Unreported:
			// The saga is gone, or was restarted and will write a new notice when it ends again.
			obsolete = append(obsolete, n)
		case n.Kind == machine.CheckSignals:
			if !i.Live && o.engines.CanRun(ctx, i.MachineID) {
				o.engines.CheckSignals(ctx, i, n)
			}
		case n.Kind == machine.RetryUndo:
			retries = append(retries, n)
		case i.Live: // The saga is running, and its run will find the request to undo.
		case n.Kind != machine.Unreported: // The notice is a request to undo a saga that has ended.
			o.undo(ctx, i, n)
		// Only Unreported notices of ended sagas reach the remaining cases.
		case failedAfterSuccess(i, n) && time.Since(i.Ended) < maxRetryDelay: // The undo of a saga that had succeeded has failed.
			// The report may start another attempt to undo the saga, and the last attempt has only just failed.
		case o.mayReport(ctx, i):
			r := reportOf(ctx, i, n)
			r.retry = func() {
				if n == unreportedNotice(i) {
					// The notice differs after StopRetries, or if it belongs to an earlier end of the saga. Neither
					// case is retried.
					o.retry(ctx, i, n)
				}
			}
			reports = append(reports, r)
		}
	}
	return reports, errors.Join(o.retryAll(ctx, retries, instances), d.noticeBoard.RemoveNotices(ctx, obsolete))
}

// list reads the notices from the log, and returns the overdue and the obsolete notices. The notice of a signal is
// never overdue, but becomes obsolete after signalExpiry. If a saga has ended several times, the Unreported and
// RetryUndo notices of all but its last end are obsolete.
//
// list also clears the recorded failures whose notices have disappeared, because another node has done their work.
func (o *overdueNotices) list(ctx context.Context) (overdue, obsolete []machine.Notice, err error) {
	d := o.d
	// Take this list before reading the notices, so that the read includes the notice of every report that is still
	// pending.
	failingReports := d.failures.reports.Items(d.Application)
	all, err := d.noticeBoard.Notices(ctx, machine.UndoRequested, machine.TimedOut, machine.Signalled, machine.Unreported,
		machine.RetryUndo, machine.CheckSignals)
	if err != nil {
		return nil, nil, err
	}

	// Sort the notices of each saga by descending tag, so that the notice of its last end comes first.
	slices.SortFunc(all, func(a, b machine.Notice) int {
		return cmp.Or(cmp.Compare(a.Instance, b.Instance), cmp.Compare(b.Tag, a.Tag))
	})
	now := time.Now()
	firstSeen := make(map[machine.Notice]time.Time, len(all))
	// These sets hold the ids of the sagas for which the loop has already passed a notice of that kind.
	hasUnreported := map[string]bool{}
	hasRetryUndo := map[string]bool{}
	hasFollowUp := map[string]bool{}
	for _, n := range all {
		firstSeenAt, seenBefore := o.firstSeen[n]
		if !seenBefore {
			firstSeenAt = now
		}
		firstSeen[n] = firstSeenAt
		expired := n.Kind == machine.Signalled && now.Sub(firstSeenAt) > signalExpiry
		superseded := (n.Kind == machine.Unreported && hasUnreported[n.Instance]) ||
			(n.Kind == machine.RetryUndo && hasRetryUndo[n.Instance])
		switch {
		case expired, superseded:
			obsolete = append(obsolete, n)
		case seenBefore && n.Kind != machine.Signalled:
			overdue = append(overdue, n)
		}
		switch n.Kind {
		case machine.Unreported:
			hasUnreported[n.Instance] = true
		case machine.RetryUndo:
			hasRetryUndo[n.Instance] = true
			hasFollowUp[n.Instance] = true
		case machine.CheckSignals:
			hasFollowUp[n.Instance] = true
		}
	}
	o.firstSeen = firstSeen

	for _, id := range d.failures.followUps.Items(d.Application) {
		if !hasFollowUp[id] {
			d.failures.followUps.Done(ctx, d.Application, id)
		}
	}
	d.forgetReported(ctx, failingReports, hasUnreported)
	return overdue, obsolete, nil
}

func instanceIDsOf(notices []machine.Notice) (ids []string) {
	for _, n := range notices {
		ids = append(ids, n.Instance)
	}
	return ids
}

// mayReport reports whether this node may report a saga's end. It may if it has a
// coordinator, and the saga belongs to this application or this node has its code.
// Other applications may share the log's tables but use a different coordinator.
func (o *overdueNotices) mayReport(ctx context.Context, i *machine.Instance) bool {
	d := o.d
	if d.Coordinator == nil {
		return false
	}
	definition, err := d.Definition(ctx, i.MachineID)
	isOwnSaga := err == nil && definition.Tenant == d.Tenant && definition.App == d.Application
	return isOwnSaga || o.engines.CanRun(ctx, i.MachineID)
}

// undo carries out a request to undo a saga that ended before its run saw the request. It works in the background.
func (o *overdueNotices) undo(ctx context.Context, i *machine.Instance, request machine.Notice) {
	d := o.d
	if d.Life(i.ID) != nil || !o.engines.CanRun(ctx, i.MachineID) {
		return
	}
	d.Background(func() {
		ctx := context.WithoutCancel(ctx) // The undo may last longer than this round.
		d.trackUndo(ctx, i, o.engines.Undo(ctx, request))
	})
}

// trackUndo records the error of a background undo as a failure. It ignores the errors that need no attention here,
// such as the errors that mean that another run is working on the saga.
func (d *Driver) trackUndo(ctx context.Context, i *machine.Instance, err error) {
	if err != nil && !sqlerr.IsAny(err, ErrFault, ErrRunning, ErrClosed, sagalog.ErrTaken) {
		d.failures.compensations.Failed(ctx, d.Application, i.ID, "saga: a request to undo could not be carried out; trying again",
			"saga", i.ID, "business_key", i.BusinessKey, "error", err)
	}
}
