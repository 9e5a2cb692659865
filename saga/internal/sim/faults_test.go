package sim

import (
	"fmt"
	"slices"
	"time"
)

// fault injects a failure into a replica, or into the log or the coordinator that the replica depends on.
type fault func(w *world, p *process)

var faults = []fault{
	(*world).killReplica, (*world).freeze, (*world).deploy, (*world).cutLog, (*world).cutCoordinator,
	(*world).freeze, (*world).deploy, (*world).cutCoordinator,
}

// faultHappens decides at random whether a fault with the probability p happens now. It returns false once the faults
// have stopped.
func (w *world) faultHappens(p float64) bool { return !w.faultsStopped && w.chance(p) }

// injectFault injects a random fault now, or keeps it as a trap that is sprung at a critical moment: just after a write
// or a call.
func (w *world) injectFault() {
	f := pick(w.scheduler, w.plan.faults...)
	if w.chance(0.6) {
		w.trap = f
	} else if p := w.anyReplica(); p != nil && !w.faultsStopped {
		f(w, p)
	}
}

func (w *world) springTrap(p *process) {
	if f := w.trap; f != nil && p.ready && w.faultHappens(0.25) {
		w.trap = nil
		f(w, p)
	}
}

// scheduleRepair calls end after a random time, or when all faults stop if that is earlier.
func (w *world) scheduleRepair(end func()) {
	w.repairAfter(pick(w.scheduler, w.between(time.Second/10, 5*time.Second), w.between(5*time.Second, 25*time.Second), w.between(25*time.Second, 50*time.Second)), end)
}

// repairAfter calls end after d, or when all faults stop if that is earlier.
func (w *world) repairAfter(d time.Duration, end func()) {
	ended := false
	once := func() {
		if !ended {
			ended = true
			end()
		}
	}
	w.repairs = append(w.repairs, once)
	w.after(d, once)
}

// nextNode chooses the node name of p's successor. It is the same name, as in a Kubernetes StatefulSet, or a new name,
// as in a Deployment.
func (w *world) nextNode(p *process) string {
	return pick(w.scheduler, p.node, fmt.Sprintf("%c%d", 'a'+p.slot, len(w.processes)))
}

func (w *world) killReplica(p *process) {
	w.note(p, "is killed")
	w.saw("a kill")
	p.kill()
	w.scheduleRepair(func() { w.restart(p, w.nextNode(p), "") })
}

// freeze suspends all of a process's interactions with the rest of the world. Sometimes a successor replaces the frozen
// process, which then lives on briefly after it thaws.
func (w *world) freeze(p *process) {
	if p.frozen {
		return
	}
	w.note(p, "freezes")
	w.saw("a freeze")
	p.frozen = true
	p.pauses++
	replaced := w.chance(0.2)
	if replaced {
		p.ready = false
		p.replaced = true
		w.after(w.between(0, 3*time.Second), func() { w.restart(p, p.node, "") })
	}
	w.scheduleRepair(func() {
		w.note(p, "thaws")
		p.frozen = false
		p.resume()
		if replaced {
			w.after(w.between(time.Second, 8*time.Second), p.kill)
		}
	})
}

// deploy closes a replica and starts another, whose build may lack some code for a while.
func (w *world) deploy(p *process) {
	missingCode := pick(w.scheduler, "", "", flows[1], flows[2], w.plan.machines[0].name)
	w.replace(p, missingCode)
	if missingCode != "" {
		w.scheduleRepair(func() { w.completeBuild(p.slot) })
	}
}

func (w *world) replace(p *process, missingCode string) {
	w.beginClose(p, pick(w.scheduler, 0, time.Second, 10*time.Second))
	w.startSuccessor(p, w.nextNode(p), missingCode, w.between(0, 2*time.Second))
}

// beginClose makes p close its engine. grace is the time that the engine gets to finish and release its sagas.
func (w *world) beginClose(p *process, grace time.Duration) {
	w.note(p, "closes within %v", grace)
	w.saw("a deploy")
	p.ready = false
	select {
	case p.closing <- grace:
	default:
	}
}

// startSuccessor starts a process in p's slot after a delay.
func (w *world) startSuccessor(p *process, node, missingCode string, delay time.Duration) {
	var start func()
	start = func() {
		if node == p.node && !p.dead() { // Two processes must not share a node name.
			w.afterLive(time.Second, start)
			return
		}
		w.restart(p, node, missingCode)
	}
	w.after(delay, start)
}

// completeBuild replaces the replica in a slot with a complete build, if the replica lacks some code.
func (w *world) completeBuild(slot int) {
	if p := w.replicas[slot]; p.missingCode != "" && p.ready && !p.dead() {
		w.replace(p, "")
	}
}

// outage makes the log or the coordinator unreachable.
type outage struct {
	// only is the process that is cut off. If it is nil, the outage affects all processes.
	only *process
	// silent makes requests hang instead of failing.
	silent bool
	over   chan struct{}
}

// affecting returns the outage if it affects p, and nil otherwise. o may be nil.
func (o *outage) affecting(p *process) *outage {
	if o == nil || o.only != nil && o.only != p {
		return nil
	}
	return o
}

func (o *outage) String() string {
	if o.only != nil {
		return "for " + o.only.name
	}
	return "for all"
}

func (w *world) cutLog(p *process) {
	if w.logOutage != nil {
		return
	}
	o := &outage{only: pick(w.scheduler, p, nil), silent: w.chance(0.4), over: make(chan struct{})}
	w.logOutage = o
	w.note("log", "is down %v, silent %v", o, o.silent)
	w.saw("an outage of the log")
	w.scheduleRepair(func() {
		w.note("log", "is back")
		w.logOutage = nil
		close(o.over)
	})
}

func (w *world) cutCoordinator(p *process) {
	if w.coordinatorOutage != nil {
		return
	}
	o := &outage{only: pick(w.scheduler, p, nil, nil), over: make(chan struct{})}
	w.coordinatorOutage = o
	w.note("coordinator", "is down %v", o)
	w.saw("an outage of the coordinator")
	if o.only == nil {
		w.stopCoordinator()
	}
	w.scheduleRepair(func() {
		w.note("coordinator", "is back")
		if o.only == nil {
			w.startCoordinator()
		}
		w.coordinatorOutage = nil
		close(o.over)
	})
}

// stopFaults ends all current faults, and prevents new faults.
func (w *world) stopFaults() {
	w.note("world", "the faults stop")
	w.faultsStopped = true
	w.slowness = 0
	w.roundTrip = 0
	for _, repair := range w.repairs {
		repair()
	}
}

// anyReplica returns a random replica that serves users, or nil if there is none.
func (w *world) anyReplica() *process {
	ready := slices.DeleteFunc(slices.Clone(w.replicas[:]), func(p *process) bool { return !p.ready || p.dead() })
	if len(ready) == 0 {
		return nil
	}
	return pick(w.scheduler, ready...)
}
