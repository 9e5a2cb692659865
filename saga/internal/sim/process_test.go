package sim

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/internal/pause"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

var errDead = errors.New("the process is dead")

// process is one run of a replica, from its start until it exits or is killed.
type process struct {
	world *world
	// slot is the replica's number, and node is its name in the log. name identifies this process in the transcript.
	slot       int
	node, name string
	// missingCode names a kind of saga whose code this build does not have, or is empty.
	missingCode string
	// life is cancelled when the process dies. After that, the actions of its goroutines have no effect.
	life context.Context
	kill context.CancelFunc

	logger    *slog.Logger
	engine    *saga.Engine
	resources *rm.Manager
	flows     map[string]*saga.Flow[script, int]
	// connected is set if the process receives phase-two requests. ready is set if it serves its users.
	connected, ready bool
	// replaced is set if another process was started under the same node name while this process was frozen.
	replaced bool
	closing  chan time.Duration

	frozen bool
	// heldTurns holds the turns that wait for the end of a freeze or a leap.
	heldTurns []func()
	// pauses counts the process's freezes and leaps. logErrors counts the faults of the log that have hit it.
	pauses, logErrors int
	leaseWatch        leaseWatch

	// busiestWriter is the process's connection with the most writes. stall is set while a connection hangs.
	busiestWriter *connection
	stall         *stall
}

func (p *process) String() string { return p.name }

func (p *process) dead() bool { return p.life.Err() != nil }

// turn blocks until the scheduler gives the caller the turn. It returns false if the process has died.
func (p *process) turn(name func() string) bool {
	if p.dead() {
		return false
	}
	granted := make(chan struct{})
	var grant func()
	grant = func() {
		if p.frozen || p.world.leaping.Load() {
			p.heldTurns = append(p.heldTurns, grant)
			return
		}
		close(granted)
	}
	p.world.post(func() string { return p.name + name() }, grant)
	select {
	case <-granted:
	case <-p.life.Done():
	}
	return !p.dead()
}

// holdPoll suspends a polling loop during a leap, even if the loop has nothing to read. The interval distinguishes
// loops that wake up at the same instant.
func (p *process) holdPoll(interval time.Duration) {
	if p.world.leaping.Load() {
		p.turn(named("poll " + interval.String()))
	}
}

func named(name string) func() string { return func() string { return name } }

// resume schedules the turns that were held.
func (p *process) resume() {
	for _, grant := range p.heldTurns {
		p.world.after(p.world.latency(), grant)
	}
	p.heldTurns = nil
}

// await gives up the turn until the channel happened is closed, ctx has ended or the process has died.
func (p *process) await(ctx context.Context, happened <-chan struct{}) {
	select {
	case <-happened:
	case <-ctx.Done():
	case <-p.life.Done():
	}
}

// sleep is like await, but waits for the duration d.
func (p *process) sleep(ctx context.Context, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	p.await(ctx, nil)
}

// spawn starts a process in a slot.
func (w *world) spawn(slot int, node, missingCode string) *process {
	p := &process{world: w, slot: slot, node: node, missingCode: missingCode, closing: make(chan time.Duration, 1)}
	p.name = fmt.Sprintf("%s.%d", node, len(w.processes))
	p.life, p.kill = context.WithCancel(pause.With(context.Background(), p.holdPoll))
	p.logger = slog.New(&logLines{p: p})
	p.resources = rm.NewManager(p.logger)
	w.processes = append(w.processes, p)
	w.replicas[slot] = p
	if missingCode == "" {
		w.note(p, "starts")
	} else {
		w.note(p, "starts without the code of %s", missingCode)
	}
	go p.main()
	return p
}

// main runs the application. If the application cannot start, the process exits, and a new process is started.
func (p *process) main() {
	w := p.world
	db := sql.OpenDB(connector{p})
	defer func() { _ = db.Close() }()
	err := p.serve(db)
	if !p.turn(named("exit")) {
		return
	}
	w.note(p, "exits: %s", errorText(err))
	p.kill()
	if err != nil {
		w.after(w.between(time.Second, 5*time.Second), func() { w.restart(p, p.node, p.missingCode) })
	}
}

func (p *process) serve(db *sql.DB) error {
	w := p.world
	ctx := p.life
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: p.node, Location: time.UTC, Lease: lease})
	if err != nil {
		return err
	}
	defer func() { _ = store.Close() }()
	cfg := saga.Config{Store: store, Coordinator: link{p: p}, Logger: p.logger, Timeout: w.plan.machineTimeout, NoBranches: w.plan.noBranches}
	// If a replica dies while it undoes a step in doubt, the next attempt waits this long. That wait must fit into
	// settleTimeout.
	cfg.InvokeTimeout = time.Minute
	p.engine, err = saga.Open(ctx, cfg)
	if err != nil {
		return err
	}
	var grace time.Duration
	defer func() {
		closing, cancel := context.WithTimeout(ctx, grace)
		defer cancel()
		_ = p.engine.Close(closing) // An error only means that sagas were still running.
	}()
	if err := p.install(ctx); err != nil {
		return err
	}
	recovering, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = p.engine.Recover(recovering) // The engine must retry by itself any saga that it could not resume.
	if !p.turn(named("ready")) {
		return errDead
	}
	p.ready = true
	select {
	case grace = <-p.closing:
	case <-ctx.Done():
	}
	return nil
}

// restart starts the successor of a process, unless the process already has a successor.
func (w *world) restart(p *process, node, missingCode string) {
	if w.replicas[p.slot] != p {
		return
	}
	if w.faultsStopped {
		missingCode = ""
	}
	w.spawn(p.slot, node, missingCode)
}

// errorText describes an error for the transcript, without the random ids that its message may contain.
func errorText(err error) string {
	if err == nil {
		return "ok"
	}
	for _, known := range []error{saga.ErrUndoRequested, saga.ErrFault, saga.ErrRunning, saga.ErrClosed, saga.ErrEnded, saga.ErrNotRegistered, saga.ErrNoService, sagalog.ErrExists,
		sagalog.ErrUnanswered, sagalog.ErrFenced, sagalog.ErrTaken, errLogDown, errReset, rm.ErrUnavailable, context.DeadlineExceeded} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return randomID.ReplaceAllString(err.Error(), "…")
}
