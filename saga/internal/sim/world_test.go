package sim

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/history"
	"github.com/qiao-tx/qiao/storage/memory"
)

// world is one run of the simulation. Only the goroutine that has the scheduler's turn may use it.
type world struct {
	*scheduler
	*transcript
	plan plan

	db        *database
	instances map[string]*instance
	orders    []*order

	// coordinator is nil while it is down.
	coordinator      *coordinator.Coordinator
	coordinatorStops chan struct{}
	store            *memory.Store
	history          *history.History
	transactions     map[string]*transaction

	processes []*process
	replicas  [3]*process
	// requests counts the calls of users that have not returned.
	requests int

	logOutage, coordinatorOutage *outage
	trap                         fault
	repairs                      []func()
	// roundTrip is the time that each statement of the log takes. It is zero unless the log is slow.
	roundTrip time.Duration
	// onTakeover, if set, is called when a process has made itself the owner of another node's saga.
	onTakeover func(*process)
	// faultsStopped is set while no faults are injected: during the first start of the replicas, and after stopFaults.
	faultsStopped bool

	leaping   atomic.Bool
	afterLeap []func()
	// watchingLeases is false while a leap has stopped watchLeases.
	watchingLeases bool
}

// simulate runs the world of a seed. It must be called in a bubble of synctest.
func simulate(seed uint64) *transcript {
	time.Sleep(30 * year) // A bubble begins in the year 2000, which is before the epoch of the coordinator's ids.
	w := &world{scheduler: newScheduler(seed), transcript: newTranscript(), store: memory.New(), history: newHistory(),
		instances: map[string]*instance{}, transactions: map[string]*transaction{}}
	var err error
	w.db, err = openDatabase()
	if err != nil {
		w.fail("simulator", "open the database: %v", err)
		return w.transcript
	}
	defer w.close()
	w.drawPlan(seed)
	var crowd crowdPlan
	if isCrowded(seed) {
		crowd = w.drawCrowd(seed)
	}
	w.startCoordinator()
	w.pollCoordinator()
	w.faultsStopped = true
	for slot := range w.replicas {
		w.spawn(slot, fmt.Sprintf("%c", 'a'+slot), "")
	}
	w.runUntil(time.Minute, w.healthy)
	w.watchLeases()
	idle := countGoroutines()
	w.faultsStopped = false
	if isCrowded(seed) {
		w.crowdedEpisode(crowd)
	} else {
		w.ordinaryEpisodes()
	}
	w.stopFaults()
	w.finish()
	w.checkOutcomes()
	w.checkLeftovers(idle)
	return w.transcript
}

func (w *world) fail(invariant, format string, args ...any) {
	w.violate(invariant, fmt.Sprintf(format, args...))
	w.halted = true
}

func (w *world) close() {
	for _, p := range w.processes {
		p.kill()
	}
	w.stopCoordinator()
	time.Sleep(time.Minute) // Let the goroutines of the killed processes return.
	for _, p := range w.processes {
		p.resources.Close()
	}
	if err := w.db.close(); err != nil {
		w.fail("simulator", "close the database: %v", err)
	}
}

// ordinaryEpisodes runs up to three episodes, with leaps between them.
func (w *world) ordinaryEpisodes() {
	for n := range 1 + w.IntN(3) {
		if n > 0 {
			w.leapAhead()
		}
		w.episode()
	}
}

// episode runs the world for some seconds without a leap, with new sagas, signals, faults and actions of operators.
func (w *world) episode() {
	length := w.between(5*time.Second, 30*time.Second)
	soon := func(run func()) { w.after(w.between(0, length), run) }
	for range 1 + w.IntN(3) {
		o := w.drawOrder()
		w.after(w.between(0, length/2), func() { w.start(o, 4) })
	}
	for _, o := range w.orders {
		for _, s := range o.signals {
			if w.chance(0.4) {
				soon(func() { w.send(o, s) })
			}
		}
	}
	for range w.IntN(4) {
		w.after(w.between(0, length*2/3), w.injectFault)
	}
	for range w.IntN(4) {
		soon(w.operate)
	}
	w.runFor(length)
	if w.chance(0.7) {
		w.runUntil(30*time.Second, func() bool { return w.pendingWork() == "" })
	}
}

// leapAhead leaps by up to three months. It usually stops just before the next timer or deadline, so that this falls
// into the next episode.
func (w *world) leapAhead() {
	d := w.between(time.Minute, pick(w.scheduler, time.Hour, 3*month, 3*month))
	if due := w.nextDue(); !due.IsZero() && w.chance(0.8) {
		d = min(d, time.Until(due)-w.between(0, 10*time.Second))
	}
	w.leap(d)
}

// leap lets time pass while the replicas and the coordinator are frozen. Their timers run, but their polls wait.
func (w *world) leap(d time.Duration) {
	if d <= 0 {
		return
	}
	w.note("world", "leaps by %s", span(d))
	w.leaping.Store(true)
	for _, p := range w.processes {
		p.pauses++
	}
	w.runFor(d)
	w.leaping.Store(false)
	for _, p := range w.processes {
		p.pauses++
		p.resume()
	}
	for _, run := range w.afterLeap {
		w.after(w.latency(), run)
	}
	w.afterLeap = nil
	if !w.watchingLeases {
		w.watchLeases()
	}
}

// afterLive is like after, but postpones the event until the end of the leap if it is due during a leap.
func (w *world) afterLive(d time.Duration, run func()) {
	w.after(d, func() {
		if w.leaping.Load() {
			w.afterLeap = append(w.afterLeap, run)
			return
		}
		run()
	})
}

// healthy reports whether exactly three processes run, and each is a ready replica with all the code.
func (w *world) healthy() bool {
	return !slices.ContainsFunc(w.processes, func(p *process) bool {
		if w.replicas[p.slot] == p {
			return p.dead() || !p.ready || p.missingCode != ""
		}
		return !p.dead()
	})
}

// settleTimeout is the time, not counting leaps, within which a world without faults must come to rest. It covers a
// call of the coordinator that hangs (30 s), a takeover (20 s), and twice the coordinator's longest backoff (30 s).
const settleTimeout = 2 * time.Minute

// finish sends the outstanding signals, and leaps from one timer or deadline to the next until all sagas have ended.
func (w *world) finish() {
	w.runFor(time.Second) // Wait for the writes of starts whose callers have given up.
	recovered := w.runUntil(settleTimeout, func() bool {
		for slot := range w.replicas {
			w.completeBuild(slot)
		}
		return w.healthy() && w.requests == 0
	})
	if !recovered {
		w.fail("stuck", "the replicas do not come back")
	}
	if w.plan.awaitsOwners {
		w.checkOwnersRun()
	}
	for !w.halted {
		rests := w.runUntil(settleTimeout, func() bool {
			w.actAsApplication()
			return w.pendingWork() == ""
		})
		if !rests {
			w.fail("stuck", "%s", w.pendingWork())
			return
		}
		w.checkAlarms()
		due := w.nextDue()
		if due.IsZero() {
			return
		}
		w.leap(time.Until(due) - time.Second)
		w.runFor(time.Until(due) + time.Millisecond)
	}
}

// actAsApplication does the work that is the application's responsibility. It repeats unacknowledged signals. It also
// compensates a saga that Forward has left half done after the saga's global transaction had already ended.
func (w *world) actAsApplication() {
	if w.requests > 0 {
		return
	}
	for _, o := range w.orders {
		switch i := o.root; {
		case i == nil:
		case i.live && i.compensation == "":
			for _, s := range o.signals {
				if s.acknowledged.IsZero() {
					w.send(o, s)
				}
			}
		case !i.live && !i.succeeded() && !i.undone() && !o.needsOperator() && o.reopened && w.transaction(o.id).finished:
			w.compensate(o)
		}
	}
}
