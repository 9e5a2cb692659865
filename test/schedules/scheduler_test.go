package schedules

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"

	"github.com/qiao-tx/qiao/internal/hazard"
)

// action is something that the scheduler can let a transaction do.
type action string

const (
	stepChoice     action = "step"
	commitChoice   action = "commit"
	rollbackChoice action = "rollback"
	// abortChoice is the rollback of a transaction that has failed.
	abortChoice action = "abort"
	// delayChoice delays a request to the coordinator until deliverChoice.
	delayChoice   action = "delay"
	deliverChoice action = "deliver"
	// retryChoice repeats a request that waits for a row, and expireChoice ends the wait.
	retryChoice  action = "retry"
	expireChoice action = "expire"
)

// choice is an action of the transaction with the number who. For delayChoice, request is the sequence number of the
// transaction's request.
type choice struct {
	who     int
	action  action
	request int
}

type actorState uint8

const (
	running    actorState = iota // executing, or blocked in the database
	ready                        // ready for a step or a decision
	requesting                   // about to send a request to the coordinator
	late                         // its request to the coordinator is being delayed
	waiting                      // waiting for a row at the coordinator
	done
)

// pause describes the point at which an actor has stopped to wait for the scheduler.
type pause struct {
	actor   *actor
	state   actorState
	actions []action
	// request describes the request to the coordinator, for the transcript.
	request string
	// concurrent means that the actor's own goroutine keeps running during the pause.
	concurrent bool
	// repeated means that the actor is in the same wait as before the last retry. optional means that its statement can
	// finish without the wait.
	repeated, optional bool
	resume             chan action
}

// actor is a transaction as the scheduler sees it.
type actor struct {
	scheduler *scheduler
	who       int
	name      string
	goroutine string
	result    result
	// holdsRows means that the transaction has registered a branch with rows that other transactions may want.
	holdsRows atomic.Bool
	// refusedKey is the lock key of a query's refused registration, until the actor sends another kind of request.
	refusedKey string
	// toldOfRollback means that the last reply to the current statement reported a deadlock, or a holder that is
	// rolling back.
	toldOfRollback bool
	warnings       hazard.Client

	// Only the scheduler uses the remaining fields.
	pause    pause
	steps    int
	requests int
	// blocked means that the transaction has been seen waiting in the database.
	blocked bool
	// deciding means that its global commit or rollback has begun.
	deciding bool
}

func goroutineHeader() string {
	stack := make([]byte, 32)
	header, _, _ := bytes.Cut(stack[:runtime.Stack(stack, false)], []byte("["))
	return string(header) + "["
}

func (a *actor) started()  { a.goroutine = goroutineHeader() }
func (a *actor) finished() { a.scheduler.events <- pause{actor: a, state: done} }

// isCaller reports whether the calling goroutine is the actor's own.
func (a *actor) isCaller() bool { return goroutineHeader() == a.goroutine }

// awaitsGoroutine reports whether the actor's own goroutine is blocked waiting for another goroutine.
func (a *actor) awaitsGoroutine() bool {
	stacks := stackBuffers.Get().(*[]byte)
	defer stackBuffers.Put(stacks)
	_, state, _ := bytes.Cut((*stacks)[:runtime.Stack(*stacks, true)], []byte("\n"+a.goroutine))
	return bytes.HasPrefix(state, []byte("chan receive")) || bytes.HasPrefix(state, []byte("sync.WaitGroup.Wait"))
}

var stackBuffers = sync.Pool{New: func() any { return new(make([]byte, 4<<20)) }}

func (a *actor) stop(p pause) action {
	p.actor = a
	p.resume = make(chan action, 1)
	a.scheduler.events <- p
	select {
	case chosen := <-p.resume:
		return chosen
	case <-a.scheduler.ctx.Done():
		return expireChoice
	}
}

func (a *actor) awaitTurn(actions ...action) action {
	return a.stop(pause{state: ready, actions: actions})
}

// strategy makes the choices of one schedule.
type strategy interface {
	choose(enabled []choice) choice
	// delays reports whether a request arrives late.
	delays(choice) bool
}

// scheduler runs one schedule.
type scheduler struct {
	ctx      context.Context
	db       *database
	scenario *scenario
	strategy strategy
	actors   []*actor
	events   chan pause
	// delayed is the actor whose request was delayed. overtaken means that another actor has acted since then.
	delayed   *actor
	overtaken bool
	// progress counts the pauses, except those that only repeat an unchanged wait.
	progress int

	mu         sync.Mutex
	transcript []string
}

// run is the result of a finished schedule.
type run struct {
	results []result
	// warning is the reason why a committed transaction returned a result without proof that its rows were decided.
	// blocked means that this transaction also waited in the database.
	warning    string
	blocked    bool
	rows       string
	transcript string
	err        error
	// choices are the scheduler's choices, with which the run can be replayed.
	choices []choice
	took    time.Duration
}

// outcome formats the results and the final rows. The oracle must be able to produce the same text.
func (r run) outcome() string {
	var text strings.Builder
	for i, result := range r.results {
		fmt.Fprintf(&text, "T%d %v; ", i+1, result)
	}
	return text.String() + "rows " + r.rows
}

// play runs one schedule under AT, or with plain transactions if the service is nil.
func (d *database) play(sc *scenario, on *service, strategy strategy) run {
	ctx, cancel := context.WithTimeout(d.t.Context(), patience)
	defer cancel()
	d.reset(sc)
	s := &scheduler{ctx: ctx, db: d, scenario: sc, strategy: strategy, events: make(chan pause, 64)}
	for i := range sc.programs {
		s.actors = append(s.actors, &actor{scheduler: s, who: i + 1, name: fmt.Sprint("T", i+1)})
		s.actors[i].warnings.Logger = slog.New(slog.DiscardHandler)
	}
	var sessions sync.WaitGroup
	for i, a := range s.actors {
		sessions.Go(func() { (&session{actor: a, ctx: ctx, db: d, scenario: sc}).run(sc.programs[i], on) })
	}
	began := time.Now()
	r := run{err: s.drive()}
	r.took = time.Since(began)
	if r.err != nil {
		cancel()
	}
	sessions.Wait()
	for _, a := range s.actors {
		r.results = append(r.results, a.result)
		if reports := a.warnings.Unsent.Take(); a.result.committed && len(reports) > 0 {
			r.warning += reports[0].Cause
			r.blocked = r.blocked || a.blocked
		}
		r.err = errors.Join(r.err, a.result.err)
	}
	r.rows = d.rows(sc)
	r.transcript = strings.Join(s.transcript, "\n")
	return r
}

func (s *scheduler) note(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transcript = append(s.transcript, "    "+line)
}

func (s *scheduler) actorsIn(states ...actorState) (found []*actor) {
	for _, a := range s.actors {
		if slices.Contains(states, a.pause.state) {
			found = append(found, a)
		}
	}
	return found
}

func (s *scheduler) resume(a *actor, with action) {
	a.pause.resume <- with
	a.pause = pause{state: running}
}

func (s *scheduler) drive() error {
	for {
		if err := s.settle(); err != nil {
			return err
		}
		enabled := s.enabled()
		waiters := s.actorsIn(waiting)
		switch {
		case len(s.actorsIn(done)) == len(s.actors):
			return nil
		case len(enabled) > 0:
			c := s.strategy.choose(enabled)
			s.act(s.actors[c.who-1], c.action)
		case len(waiters) > 0: // a real coordinator would detect this deadlock, or the wait would time out
			victim := waiters[max(slices.IndexFunc(waiters, func(a *actor) bool { return a.pause.optional }), 0)]
			s.note(victim.name + "    stops waiting, as nothing else can go on")
			s.resume(victim, expireChoice)
		default: // the database will resolve the deadlock
			select {
			case p := <-s.events:
				s.handle(p)
			case <-s.ctx.Done():
				return errors.New("the transactions block each other in the database")
			}
		}
	}
}

func (s *scheduler) act(a *actor, what action) {
	a.steps++
	a.deciding = a.deciding || what == commitChoice || what == rollbackChoice || what == abortChoice
	s.overtaken = s.overtaken || s.delayed != nil
	if what == deliverChoice {
		s.note(a.name + "    its request arrives")
	}
	s.resume(a, what)
}

// enabled lists what can happen next, without the choices that would repeat an equivalent schedule.
func (s *scheduler) enabled() []choice {
	var all []choice
	for _, a := range s.actorsIn(ready, late) {
		for _, action := range a.pause.actions {
			all = append(all, choice{who: a.who, action: action})
		}
	}
	if distinct := slices.DeleteFunc(slices.Clone(all), s.isRedundant); len(distinct) > 0 {
		return distinct
	}
	return all
}

func (s *scheduler) isRedundant(c choice) bool {
	a := s.actors[c.who-1]
	switch {
	case s.scenario.isOracle:
		return false
	case c.action == deliverChoice:
		return !s.overtaken
	case c.action == stepChoice: // another scenario has the programs in the other order
		return s.scenario.mirrored && a.who > 1 && s.actors[0].steps == 0
	case c.action == rollbackChoice && s.delayed != nil && len(s.actorsIn(done)) == len(s.actors)-1:
		return true // no other transaction is left to notice, and the schedule without the delay has checked the undo
	}
	// A decision before any other transaction has begun makes the schedule serial.
	return !slices.ContainsFunc(s.actors, func(other *actor) bool { return other != a && other.steps > 0 })
}

// settle returns when no transaction can make progress without the scheduler.
func (s *scheduler) settle() error {
	if err := s.awaitPauses(); err != nil {
		return err
	}
	for retried := 0; retried < len(s.actors); retried++ {
		a := s.actors[retried]
		if a.pause.state != waiting {
			continue
		}
		before := s.progress
		s.resume(a, retryChoice)
		if err := s.awaitPauses(); err != nil {
			return err
		}
		if s.progress > before { // this actor or an unblocked actor may have released rows, so start over
			retried = -1
		}
	}
	return nil
}

// minPollInterval and maxPollInterval bound the growing interval at which the scheduler asks the database for its lock
// waits. That query costs more than most steps, so the first interval is long enough for most steps to finish, even on
// a busy machine.
const minPollInterval, maxPollInterval = 15 * time.Millisecond, 50 * time.Millisecond

// awaitPauses returns when each transaction has paused, or is blocked in the database.
func (s *scheduler) awaitPauses() error {
	began := time.Now()
	for interval := minPollInterval; ; {
		active := s.active()
		if len(active) == 0 {
			return nil
		}
		select {
		case p := <-s.events:
			s.handle(p)
		case <-time.After(interval):
			interval = min(interval*3/2, maxPollInterval)
			blocked, err := s.areBlocked(active, time.Since(began))
			if err != nil || blocked {
				return err
			}
		case <-s.ctx.Done():
			return errors.New("a step does not end")
		}
	}
}

// active returns the actors that are using the database, or are about to.
func (s *scheduler) active() []*actor {
	return slices.DeleteFunc(s.actorsIn(running, late), func(a *actor) bool {
		if a.pause.concurrent && a.awaitsGoroutine() {
			a.pause.concurrent = false
		}
		return a.pause.state == late && !a.pause.concurrent
	})
}

func (s *scheduler) areBlocked(active []*actor, after time.Duration) (bool, error) {
	begun := slices.DeleteFunc(s.actorsIn(running, ready, late, waiting), func(a *actor) bool { return a.steps == 0 })
	if len(begun) < 2 {
		return false, nil
	}
	n := len(active)
	deciding := slices.DeleteFunc(slices.Clone(active), func(a *actor) bool { return !a.deciding })
	blocked, err := testenv.BusinessLockWaits(s.ctx, s.db.plain)
	if err != nil {
		return false, err
	}
	// MySQL does not list the waits of transactions that have only read, so after a while every running query counts as
	// a wait. Mistaking a slow query for a wait only changes the order. But mistaking a slow rollback for a wait would
	// end the waits for that rollback, so the listed waits must cover all deciding actors.
	mayHaveUnlistedWaits := s.db.server == mySQL && blocked < n && after > 4*maxPollInterval
	if mayHaveUnlistedWaits && blocked >= len(deciding) {
		err := s.db.plain.QueryRowContext(s.ctx, "SELECT count(*) - 1 FROM information_schema.processlist "+
			"WHERE db = DATABASE() AND command IN ('Query', 'Execute')").Scan(&blocked)
		if err != nil {
			return false, err
		}
	}
	if blocked < n || len(s.events) > 0 {
		return false, nil
	}
	for _, a := range s.active() {
		a.blocked = true
		if !a.pause.repeated {
			a.pause.repeated = true
			s.note(a.name + "    is blocked in the database")
		}
	}
	return true, nil
}

func (s *scheduler) handle(p pause) {
	a := p.actor
	a.pause = p
	if !p.repeated {
		s.progress++
	}
	if p.state == waiting && !p.repeated {
		s.note(a.name + "    waits " + p.request)
	}
	if p.state != requesting {
		return
	}
	a.requests++
	if s.delayed != nil || len(s.actorsIn(ready)) == 0 || !s.strategy.delays(choice{a.who, delayChoice, a.requests}) {
		s.resume(a, deliverChoice)
		return
	}
	s.note(a.name + "    its " + p.request + " is late")
	s.delayed = a
	a.pause.state = late
	a.pause.actions = []action{deliverChoice}
}
