package sim

import (
	"fmt"
	"slices"
	"time"
)

// One seed in every crowdInterval produces a crowded world: seeds 7, 17, 27 and so on. A crowded world takes about as
// long as three ordinary worlds.
const (
	crowdInterval = 10
	firstCrowd    = 7
)

func isCrowded(seed uint64) bool { return seed%crowdInterval == firstCrowd }

// crowdPlan holds the settings of a crowded world. They are drawn before any replica starts, so a seed keeps its
// scenario when the engine changes.
type crowdPlan struct {
	// roundTrip is the time that one statement takes while the log is slow.
	roundTrip time.Duration
	// sagas is the number of sagas in the burst. repeats is the number of additional starts that reuse the business key
	// of one of these sagas.
	sagas, repeats int
	// slowBurst makes the log slow during the burst too, and not only during the hand-over.
	slowBurst bool
	// If crash is set, the replica with the most sagas is killed, and the survivors race for a takeover. Otherwise that
	// replica closes gracefully, and the survivors race for its released sagas.
	crash bool
	// successorDelay is how long the slot of the leaving replica stays empty.
	successorDelay time.Duration
	// winnerFault hits the first survivor that obtains a saga of the leaving replica. It may be nil.
	winnerFault fault
	// stall is how long the writes of one survivor hang from the start of the hand-over, or zero.
	stall time.Duration
}

// drawCrowd draws the settings of a crowded world. The scenarios take turns, so that a small sample has all of them.
//
// Even the longest round trip leaves a correct log writer enough time for its heartbeat. The heartbeat is due after a
// third of the lease (3.3 s). If it then waits for one transaction of 12 statements and needs 12 statements itself, it
// takes another 2.9 s.
func (w *world) drawCrowd(seed uint64) crowdPlan {
	c := crowdPlan{
		roundTrip:      w.between(60*time.Millisecond, 120*time.Millisecond),
		sagas:          30 + w.IntN(20),
		repeats:        2 + w.IntN(4),
		successorDelay: w.between(0, 20*time.Second),
	}
	winnerFaults := []fault{(*world).killReplica, (*world).killReplica, (*world).freeze, (*world).cutLog}
	switch seed / crowdInterval % 4 {
	case 0: // Refused starts share their groups with many other writes.
		c.slowBurst = true
	case 1: // The loser of the race takes over from the winner while its own restarts are still queued.
		c.stall = w.between(25*time.Second, 40*time.Second)
		c.successorDelay += 25 * time.Second
		c.winnerFault = pick(w.scheduler, winnerFaults...)
	case 2: // A plain deployment, in which the losers' restarts are refused.
	case 3: // Two takeovers race, and a second round follows.
		c.crash = true
		c.stall = pick(w.scheduler, 0, w.between(15*time.Second, 40*time.Second))
		c.winnerFault = pick(w.scheduler, winnerFaults...)
	}
	w.note("plan", "a crowd of %d sagas with %d repeated keys, round trip %v, slow burst %v, crash %v, successor after %v, stall %v",
		c.sagas, c.repeats, c.roundTrip, c.slowBurst, c.crash, c.successorDelay, c.stall)
	return c
}

// crowdedEpisode starts a burst of sagas that wait for a signal, and then makes their replica hand them over on a slow log.
func (w *world) crowdedEpisode(c crowdPlan) {
	w.saw("a crowd")
	busiest := pick(w.scheduler, w.replicas[:]...)
	if c.slowBurst {
		w.slowDownLog(c.roundTrip)
	}
	w.burst(c, busiest)
	w.runFor(time.Second)
	w.runUntil(time.Minute, func() bool { return w.pendingWork() == "" })

	// The replicas began their polls together. Wait for a random time, so that the hand-over can fall at any point
	// between two polls.
	w.runFor(w.between(0, 5*time.Second))
	w.slowDownLog(c.roundTrip)
	w.handOver(c, w.replicas[busiest.slot])
	length := max(c.stall+5*time.Second, 25*time.Second)
	for _, o := range w.orders {
		for _, s := range o.signals {
			if w.chance(0.15) {
				w.after(w.between(0, length), func() { w.send(o, s) })
			}
		}
	}
	for range w.IntN(4) {
		w.after(w.between(0, length), w.operate)
	}
	w.runFor(length)
}

func (w *world) slowDownLog(roundTrip time.Duration) {
	if w.roundTrip != roundTrip {
		w.note("log", "takes %v for each statement", roundTrip)
	}
	w.roundTrip = roundTrip
}

// burst starts all sagas of the crowd within 50 ms on the replica busiest. Each replica also gets one ordinary saga.
func (w *world) burst(c crowdPlan, busiest *process) {
	startSoon := func(p *process, o *order) {
		w.after(w.between(0, 50*time.Millisecond), func() { w.startOn(p, o, 4) })
	}
	var crowd []*order
	for range c.sagas {
		o := w.newWaitingOrder()
		crowd = append(crowd, o)
		startSoon(busiest, o)
	}
	for range c.repeats {
		startSoon(busiest, pick(w.scheduler, crowd...))
	}
	for _, p := range w.replicas {
		startSoon(p, w.drawOrder())
	}
}

// newWaitingOrder adds the cheapest saga that can be handed over: it waits for a signal, and then has one step.
func (w *world) newWaitingOrder() *order {
	longest := len(flows) - 1
	o := &order{
		key:     fmt.Sprint("saga", len(w.orders)+1),
		kind:    flows[longest],
		timeout: w.plan.flowTimeouts[longest],
		signals: []*signal{{name: "signal1"}},
	}
	o.script = &script{Key: o.key, Actions: []action{{Await: "signal1"}, o.newStep()}}
	w.orders = append(w.orders, o)
	return o
}

// handOver takes a replica away, and sets up the faults for the survivors that race for its sagas.
func (w *world) handOver(c crowdPlan, leaving *process) {
	survivors := slices.DeleteFunc(slices.Clone(w.replicas[:]), func(p *process) bool { return p == leaving })
	if c.stall > 0 {
		w.stallWriter(pick(w.scheduler, survivors...), c.stall)
	}
	if c.winnerFault != nil {
		w.onTakeover = func(winner *process) {
			if !slices.Contains(survivors, winner) {
				return
			}
			w.onTakeover = nil
			w.after(w.between(0, 2*time.Second), func() {
				if !w.faultsStopped && winner.ready && !winner.dead() {
					w.saw("the winner of a race fails")
					c.winnerFault(w, winner)
				}
			})
		}
	}
	if c.crash {
		w.note(leaving, "is killed")
		w.saw("a kill")
		leaving.kill()
	} else {
		w.beginClose(leaving, 10*time.Second)
	}
	w.startSuccessor(leaving, w.nextNode(leaving), "", c.successorDelay)
}

// stallWriter makes the connection on which p has written the most hang for a while, as after lost packets. The
// process's other connections keep working, so it can read and take over while its writes queue up.
func (w *world) stallWriter(p *process, d time.Duration) {
	c := p.busiestWriter
	if c == nil {
		return
	}
	w.note(p, "has a connection to the log that stalls for %v", d)
	w.saw("a connection stalls")
	over := make(chan struct{})
	p.stall = &stall{connection: c, over: over}
	w.repairAfter(d, func() {
		w.note(p, "has no stalled connection any more")
		p.stall = nil
		p.logErrors++
		close(over)
	})
}

// stall holds the requests of one connection until over is closed.
type stall struct {
	connection *connection
	over       chan struct{}
}
