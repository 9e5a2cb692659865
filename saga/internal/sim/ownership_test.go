package sim

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
)

// checkOwnerRows fails if a running root saga has no row in qiao_saga_owner. It runs after every commit.
func (w *world) checkOwnerRows(committer *process) {
	for _, o := range w.orders {
		if o.root != nil && o.root.live && !o.hasOwnerRow {
			w.fail("no owner", "%s is running, and has no row in qiao_saga_owner after a commit of %v; its last owner was %q", o.key, committer, o.owner)
			return
		}
	}
}

// checkOwnersRun waits until every running root saga is run by the replica that owns it, and fails if that takes too
// long. The faults must have stopped.
func (w *world) checkOwnersRun() {
	if !w.runUntil(settleTimeout, func() bool { return w.abandonedSaga() == "" }) {
		w.fail("abandoned saga", "%s", w.abandonedSaga())
	}
}

// abandonedSaga describes a running root saga that its owner does not run, or returns "".
func (w *world) abandonedSaga() string {
	for _, o := range w.orders {
		if o.root == nil || !o.root.live {
			continue
		}
		slot := slices.IndexFunc(w.replicas[:], func(p *process) bool { return p.node == o.owner && p.ready && !p.dead() })
		if slot < 0 {
			return fmt.Sprintf("%s belongs to %q, which is not a live node", o.key, o.owner)
		}
		if p := w.replicas[slot]; o.root.runner != p || p.driver().Life(o.id) == nil {
			return fmt.Sprintf("%s belongs to %v, which does not run it", o.key, p)
		}
	}
	return ""
}

// driver returns the engine's private driver, because the public API does not show which sagas a process runs.
func (p *process) driver() *driver.Driver {
	for field, value := range reflect.ValueOf(p.engine).Elem().Fields() {
		if field.Type == reflect.TypeFor[*driver.Driver]() {
			return (*driver.Driver)(value.UnsafePointer())
		}
	}
	panic("saga.Engine has no field of type *driver.Driver")
}

const (
	// lease is the sagalog.Config.Lease of all replicas.
	lease = 10 * time.Second
	// leaseCheckInterval is much shorter than the half lease for which a takeover waits, so a check sees an expired
	// lease before any takeover.
	leaseCheckInterval = 250 * time.Millisecond
	// rejoinLimit is how long after a fault a replica may be without a lease.
	rejoinLimit = time.Minute
)

// leaseWatch is the state of the lease check for one process.
type leaseWatch struct {
	// expires is the node's alive_until when it was last read.
	expires time.Time
	// excused is the last time at which a fault could have prevented a heartbeat.
	excused time.Time
	// faults is the sum of the process's pauses and logErrors at the last check.
	faults int
	// sharedName is set if a replaced process with the same node name was alive at the same time as this process. If
	// both were considered dead, the old process may rejoin first. The new process then stays fenced off until it is
	// restarted, as documented.
	sharedName bool
}

// watchLeases checks the leases of all replicas at an interval. It stops during a leap, and leap starts it again.
// It draws no random numbers, so it does not change the course of a world.
func (w *world) watchLeases() {
	w.watchingLeases = !w.leaping.Load()
	if !w.watchingLeases {
		return
	}
	for _, p := range w.replicas {
		w.checkLease(p)
	}
	w.after(leaseCheckInterval, w.watchLeases)
}

// checkLease fails if a replica's lease has expired although no fault has hit the replica since it renewed the lease. A
// slow log does not count as a fault.
func (w *world) checkLease(p *process) {
	watch := &p.leaseWatch
	now := time.Now()
	faults := p.pauses + p.logErrors
	sharesName := slices.ContainsFunc(w.processes, func(other *process) bool { return other != p && other.node == p.node && !other.dead() })
	watch.sharedName = watch.sharedName || sharesName
	if faults != watch.faults || sharesName || !w.canRenewLease(p) {
		watch.faults = faults
		watch.excused = now
		return
	}
	if now.Before(watch.expires) {
		return
	}
	nodes, err := w.db.run("SELECT node, alive_until FROM qiao_saga_node", nil)
	if err != nil {
		w.fail("simulator", "read the leases: %v", err)
		return
	}
	for _, values := range nodes.rows {
		if values[0] == p.node {
			watch.expires = time.UnixMilli(values[1].(int64))
		}
	}
	switch renewed := watch.expires.Add(-lease); {
	case now.Before(watch.expires):
	case renewed.After(watch.excused):
		w.fail("lapsed lease", "%v is healthy, but has not renewed its lease for %v; a round trip to the log takes %v",
			p, now.Sub(renewed).Round(time.Millisecond), w.roundTrip)
	case now.Sub(watch.excused) > rejoinLimit && !watch.sharedName:
		w.fail("lapsed lease", "%v has no lease %v after its last fault", p, rejoinLimit)
	}
}

// canRenewLease reports whether p serves users and reaches the log on all of its connections.
func (w *world) canRenewLease(p *process) bool {
	return p.ready && !p.dead() && !p.frozen && p.stall == nil && w.logOutage.affecting(p) == nil
}
