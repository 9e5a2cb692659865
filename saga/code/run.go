package code

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// run is one execution of a saga in code. It lasts from the saga's start, or from a restart, until the saga ends or is
// stopped.
//
// One goroutine owns the run and executes this loop (see advance):
//
//   - Run the coroutines until they all wait for commands (steps, nested sagas, timers, waits or version lookups).
//   - Match the issued commands to rows of the log, and write rows for the new commands.
//   - Get the next result, and make the coroutine that waits for it ready.
//
// After a restart, the results first come from the log, which is called the replay. When the log is used up, the run
// makes real calls.
type run struct {
	driver.Transaction
	e       *Engine
	program *Program
	inst    *machine.Instance
	// history holds the saga's rows, and tracks how far the replay has come.
	history *history.History
	// deadline is when the saga times out.
	deadline time.Time
	// timeout is the timeout of the outermost saga.
	timeout time.Duration
	// held is the last result if it has not been written to the log yet, and
	// otherwise nil. A result is written together with the next command, to save a
	// write. flush writes it alone.
	held *heldResult
	// endedBefore is true if an earlier run has already ended the saga with a failed compensation.
	endedBefore bool
	// replayed is closed when the replay has reached the end of the log.
	replayed     chan struct{}
	markReplayed func()

	// coroutines lists all coroutines of the run, and ready is the queue of coroutines that can continue.
	coroutines, ready []*coroutine
	current           atomic.Pointer[coroutine]
	// yielded returns control from the current coroutine to the run's goroutine.
	yielded   chan struct{}
	unwinding bool
	// now is the time of the last event that was delivered to the function. Context.Now returns it.
	now time.Time
	// versions caches the results of Context.Version, by the name of the change.
	versions map[string]int
	// issued lists the commands that the coroutines have issued and that logIssuedCommands has not processed yet.
	issued []*command
	// openCommands holds the unfinished commands, and allCommands holds every
	// command that the function has reached. Both are keyed by path, which is a
	// command's position in the function, such as "2.1.3". The path is also the
	// ServiceMethod of the command's row.
	openCommands, allCommands map[string]*command
	// mismatchErr is a ChangedError that a coroutine has found, and that stops the run. See recordMismatch.
	mismatchErr error
	// out is the function's result, as JSON.
	out string
	// undoRequested is closed to interrupt the saga and undo it.
	undoRequested <-chan struct{}
	// undoNested is the undoRequested channel of this saga's nested sagas. The run closes it when it is interrupted.
	undoNested chan struct{}
	// undoing is true if the saga is being undone. The function is then replayed only to recreate its undo functions,
	// and is stopped at the end of the log.
	undoing bool
	// compensatingRow is the row of the step whose compensation is in progress.
	compensatingRow *machine.Row
	// startedSaga is true if this run has started the saga. The current code then wrote the whole log, so the input
	// needs no check for changed types.
	startedSaga bool
	// dry is true for a dry run, which stops at the end of the log and neither writes nor calls anything.
	dry bool
	// suspectedChange describes a sign that the code may have changed. Only a dry run fails because of it, since the
	// code may just as well be unchanged.
	suspectedChange error
	// changeHint is a possible cause to add to the ChangedError if the function later departs from the log.
	changeHint string
	// warned holds the names of the actions that warn has already reported.
	warned map[string]bool
	// inbox has the signals that were read and not yet delivered, by name, oldest first.
	inbox map[string][]*machine.Row
	// outermost is shared by a top-level saga and all its nested sagas.
	outermost *outermostSaga
	// knowsID is set once the function has called Context.ID. hasTwin is true if this saga, or a saga around it, runs beside
	// another call of the same flow. See inherits.
	knowsID atomic.Bool
	hasTwin bool
	// uncovered names the received signals that are neither covered nor handed back. They are logged at the saga's end.
	uncovered []string

	// results receives the outcomes of the steps and nested sagas that are in flight.
	results chan completion
	// callsInFlight is the number of steps and nested sagas in flight.
	callsInFlight int
}

// newRun returns a run for the instance i, whose log has the given rows. To receive undo requests, the instance must
// already be active in the driver.
func (e *Engine) newRun(p *Program, i *machine.Instance, rows []*machine.Row) *run {
	r := &run{
		Transaction: e.TransactionOf(i, p.Key(), true /* logged */),
		e:           e,
		program:     p,
		inst:        i,
		history:     history.New(rows),
		deadline:    time.Now().Add(p.Timeout),
		timeout:     p.Timeout,
		undoing:     i.Compensation != "",
		outermost:   &outermostSaga{instance: identityOf(i)},

		replayed:   make(chan struct{}),
		yielded:    make(chan struct{}),
		undoNested: make(chan struct{}),
		results:    make(chan completion),

		versions:     map[string]int{},
		openCommands: map[string]*command{},
		allCommands:  map[string]*command{},
		warned:       map[string]bool{},
		inbox:        map[string][]*machine.Row{},
	}
	r.endedBefore = slices.ContainsFunc(rows, func(row *machine.Row) bool {
		// A crash can happen after the failed compensation is logged and before the end is. So the row alone does not
		// prove that the saga has ended.
		return row.IsCompensation() && row.Status == machine.Failed && !i.Ended.Before(row.Ended)
	})
	r.markReplayed = sync.OnceFunc(func() { close(r.replayed) })
	at, _ := i.StartParams[codeTime].(int64)
	r.now = time.UnixMilli(at).UTC()
	if life := e.Life(i.ID); life != nil {
		r.undoRequested = life.Undo
	}
	return r
}

// errUndo makes play stop the saga's function before it has returned, so that the saga can be undone.
var errUndo = errors.New("the saga is undone")

// execute runs the saga until it has ended, including any compensation. If execute returns an error, the saga has not
// ended, and can be resumed from its log.
func (r *run) execute(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	callCtx, stopCalls := context.WithCancel(ctx)
	defer stopCalls()
	// Coroutines, calls and nested sagas must not outlive the run.
	defer func() {
		r.outermost.awaited.Delete(r)
		r.unwind()
		stop()
		for ; r.callsInFlight > 0; r.callsInFlight-- {
			<-r.results
		}
	}()
	main, err := r.play(ctx, callCtx)
	if errors.Is(err, errUndo) {
		stopCalls()
		close(r.undoNested)
		return r.undoAfterInterrupt(ctx)
	}
	if err != nil {
		if flushErr := r.flush(ctx); flushErr != nil {
			return flushErr
		}
		return err
	}
	r.markReplayed()
	return r.endAfterReturn(ctx, main.err)
}

// checkReplay replays the function, and returns an error unless it reaches every action in the log. It writes nothing
// and makes no calls.
func (r *run) checkReplay(ctx context.Context) error {
	defer r.unwind()
	r.undoing = true // This makes play stop at the end of the log.
	if _, err := r.play(ctx, ctx); !errors.Is(err, errUndo) {
		return err
	}
	return nil
}

// play runs the saga's function until it returns, and returns its coroutine. Steps run with callCtx, so that they can
// be canceled separately from ctx. play returns errUndo if the function must be stopped to undo the saga.
func (r *run) play(ctx, callCtx context.Context) (*coroutine, error) {
	in, _ := r.inst.StartParams[codeIn].(string)
	undoingEmptySaga := r.undoing && !r.history.Behind()
	if !r.startedSaga && !undoingEmptySaga {
		// Check that the current code can still decode the logged input. Skip the check when undoing a saga that has
		// done nothing, which must always be possible.
		if err := r.checkValue(history.Place{}, in, r.program.Input, r.inst.StartParams); err != nil {
			return nil, err
		}
	}
	main := r.spawn(nil /* group */, "" /* path */, func(c *Context) (err error) {
		v := reflect.New(r.program.Input).Interface()
		if err := exactjson.Unmarshal([]byte(in), v); err != nil {
			return fmt.Errorf("the input of %s: %w", r.program.Name, err)
		}
		r.out, err = r.program.Run(c, v)
		return err
	})
	for !main.ended {
		if err := r.advance(ctx, callCtx, main); err != nil {
			return nil, err
		}
	}
	return main, r.toChangedError(r.history.Complete())
}

// advance runs one iteration of the main loop. It runs the coroutines until they all wait, logs the commands that they
// have issued, and delivers the next result.
func (r *run) advance(ctx, callCtx context.Context, main *coroutine) error {
	r.runReady()
	if r.mismatchErr != nil {
		return r.mismatchErr
	}
	if err := r.logIssuedCommands(ctx); err != nil {
		return err
	}
	if main.ended {
		return nil
	}
	rows, err := r.nextResults(ctx, callCtx)
	for _, row := range rows {
		cmd := r.openCommands[row.ServiceMethod]
		delete(r.openCommands, cmd.place.Path)
		r.now = history.Ended(row)
		r.ready = append(r.ready, cmd.waiting...)
	}
	return err
}

// logIssuedCommands processes the issued commands. A command that is already in the log is matched to its row, and a mismatch is a
// ChangedError. The rows of all new commands are written in one batch.
func (r *run) logIssuedCommands(ctx context.Context) error {
	var b machine.Batch
	for _, cmd := range r.issued {
		if r.undoing && !r.history.Has(cmd.place.Path) { // The saga was interrupted for an undo before it reached this command.
			continue
		}
		if existing := r.openCommands[cmd.place.Path]; existing != nil { // Branches that look up the same version share one row.
			cmd.row = existing.row
			existing.waiting = append(existing.waiting, cmd.waiting...)
			continue
		}
		row, err := r.history.Visit(cmd.place)
		if err != nil {
			return r.toChangedError(err)
		}
		if row == nil && r.dry {
			return errEndOfLog
		}
		r.openCommands[cmd.place.Path] = cmd
		r.allCommands[cmd.place.Path] = cmd
		cmd.row = row
		if row != nil { // An earlier run has logged the command.
			cmd.mayHaveRun = !row.Finished()
			if row.ForUpdate && cmd.undo == nil { // ForUpdate records that the command had an undo.
				r.warn(r.undoRemovedError(cmd))
			}
			if until := loggedDueTime(row); !until.IsZero() { // Keep the due time that was originally logged.
				cmd.due = until
			}
			cmd.retry.restore(row)
			continue
		}

		// The command is new, so it needs a row.
		if err := r.checkDeadline(cmd); err != nil {
			return r.abortStep(err, cmd)
		}
		cmd.row = &machine.Row{InstanceID: r.inst.ID, Name: cmd.place.Name, Type: string(cmd.place.Kind), ServiceName: r.program.Key(),
			ServiceMethod: cmd.place.Path, Started: time.Now().UTC().Truncate(time.Millisecond), Input: cmd.input, Status: machine.Running}
		cmd.row.ForUpdate = cmd.undo != nil
		if err := r.assignID(ctx, cmd.row); err != nil {
			return r.abortStep(err, cmd)
		}
		r.history.Number(cmd.row)
		b.Begun = append(b.Begun, cmd.row)
	}
	r.issued = nil
	if len(b.Begun) == 0 {
		return nil
	}
	for _, row := range b.Begun {
		if cmd := r.openCommands[row.ServiceMethod]; cmd.value != "" { // A version lookup completes immediately.
			r.history.End(row, time.Now(), cmd.value)
			row.Status = machine.Succeeded
			b.Done = append(b.Done, row)
		}
	}
	return r.writeBegun(ctx, &b)
}

// writeBegun writes the rows of new commands. If the log refuses them because of an undo request or an invalid value,
// it returns errUndo, so that the saga is undone.
func (r *run) writeBegun(ctx context.Context, b *machine.Batch) error {
	r.UnlessUndoRequested(b)
	err := r.write(ctx, b)
	if err == nil {
		for _, row := range b.Begun {
			r.history.Began(row)
		}
		return nil
	}
	for _, row := range b.Begun {
		r.allCommands[row.ServiceMethod].row = nil
	}
	switch {
	case errors.Is(err, sagalog.ErrUndoRequested):
		r.acceptUndo()
		return errUndo
	case errors.Is(err, sagalog.ErrValue):
		return r.abortStep(err, r.openCommands[b.Begun[0].ServiceMethod])
	}
	return err
}

// acceptUndo handles an undo request that was found in the log. It passes the request to the outermost saga, so that
// all nested sagas stop too, and records the request as this instance's failure.
func (r *run) acceptUndo() {
	r.UndoRunning(r.Root, driver.RollbackRequested())
	r.inst.Failure = r.undoCause()
}

// undoCause returns the failure to log for an instance that is undone on request, and not because of its own error.
func (r *run) undoCause() *machine.Failure {
	if r.inst.ParentID != "" {
		return &machine.Failure{Class: "Compensate", Message: "the outer saga is undone"}
	}
	return r.UndoCause(r.Root)
}

// assignID gives a new row its ID. For a step or a nested saga, this is the ID of its branch in the global transaction,
// if there is one.
func (r *run) assignID(ctx context.Context, row *machine.Row) (err error) {
	if kind := history.Kind(row.Type); kind != history.Step && kind != history.Child {
		row.ID = r.RowID()
		return nil
	}
	row.ID, err = r.Branch(ctx, row.Name, "" /* data */)
	return err
}

// abortStep records that cmd cannot begin because of err, and returns errUndo, so that the saga is undone.
func (r *run) abortStep(err error, cmd *command) error {
	f := r.FailureOf(err)
	f.Message = fmt.Sprintf("%s cannot begin: %s", cmd.place.Name, f.Message)
	r.inst.Failure = f
	cmd.row = nil
	return errUndo
}

// loggedDueTime returns the logged due time of a timer or wait, or the zero time if the row has none.
func loggedDueTime(row *machine.Row) time.Time {
	text, _ := mapEntry[string](row.Input, "until")
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return time.Time{}
	}
	return t
}

// nextResults returns the rows of the commands that end next. During a replay they come from the log. After the replay,
// nextResults makes the pending calls, waits for one command to end, and records its result.
func (r *run) nextResults(ctx, callCtx context.Context) ([]*machine.Row, error) {
	rows, err := r.history.NextEnds()
	if err != nil {
		return nil, r.toChangedError(err)
	}
	for _, row := range rows {
		r.setAsideIfUnreadable(row)
		if err := r.checkLogged(r.openCommands[row.ServiceMethod]); err != nil {
			return nil, err
		}
	}
	if len(rows) > 0 {
		return rows, nil
	}
	if err := r.history.Complete(); err != nil {
		return nil, r.toChangedError(err)
	}
	r.markReplayed()
	if r.undoing {
		return nil, errUndo
	}
	if r.dry {
		return nil, errEndOfLog
	}
	end, err := r.nextCompletion(ctx, callCtx)
	if err != nil {
		return nil, err
	}
	if err := r.record(ctx, end); err != nil {
		return nil, err
	}
	return []*machine.Row{end.command.row}, nil
}

// nextCompletion starts the calls that are due, and waits until a command has its final outcome. Failed attempts that
// can be retried are handled here, and are not returned.
func (r *run) nextCompletion(ctx, callCtx context.Context) (completion, error) {
	// If a result is still held, the function has issued no new command whose batch could carry it. Write it now.
	if err := r.flush(ctx); err != nil {
		return completion{}, err
	}
	r.outermost.awaited.Store(r, r.awaitedSignals()) // before a nested saga starts and looks for its signals
	for {
		r.launchDueCalls(ctx, callCtx)
		end, err := r.await(ctx)
		if err != nil {
			return end, err
		}
		if end.command == nil { // a retry is due
			continue
		}
		if !end.command.retry.shouldRetry(end) {
			return end, nil
		}
		if err := r.scheduleRetry(ctx, end); err != nil {
			return end, err
		}
	}
}

// launchDueCalls starts the open steps and nested sagas that are neither in flight nor in a backoff.
func (r *run) launchDueCalls(ctx, callCtx context.Context) {
	for _, cmd := range r.openCommands {
		if cmd.launched || cmd.call == nil || cmd.retry.inBackoff() {
			continue
		}
		if cmd.place.Kind == history.Child {
			// A nested saga is not canceled through its context. It learns of an undo through undoNested.
			cmd.hasTwin = r.isCalledTwice(cmd)
			r.launch(ctx, cmd)
		} else {
			r.launch(callCtx, cmd)
		}
	}
}

// launch starts cmd's call in a new goroutine, which sends the outcome to r.results.
func (r *run) launch(ctx context.Context, cmd *command) {
	cmd.launched = true
	r.callsInFlight++
	abortedCompletion := completion{command: cmd, status: machine.Unknown, failure: r.FailureOf(driver.ErrBrokeOff)}
	driver.Go(r.results, abortedCompletion, func() completion {
		end := cmd.call(ctx)
		end.command = cmd
		return end
	})
}

// record adds the outcome of a command to the history and to the log. The write may be deferred (see hold).
func (r *run) record(ctx context.Context, end completion) error {
	if end.fatal != nil {
		return end.fatal
	}
	cmd := end.command
	row := end.command.row
	if cmd.place.Kind == history.Child && cmd.mayHaveRun && end.status == machine.Succeeded {
		// The nested saga may have ended in an earlier run, so its result may have been logged by older code.
		if err := r.checkValue(cmd.place, end.value, cmd.result, nil); err != nil {
			return err
		}
	}

	row.Status = end.status
	row.Failure = end.failure
	r.history.End(row, time.Now(), end.value)
	if err := r.Log().Takes(row.Output); err != nil {
		// The log cannot store the result. Treat the step's outcome as unknown, so
		// that its undo gets the zero value.
		row.Status = machine.Unknown
		row.Failure = r.FailureOf(err)
		r.history.End(row, time.Now(), "")
	}
	if len(cmd.awaited) > 1 && end.signal != nil {
		row.Output.(map[string]any)[history.KeySignal] = end.signal.Name
	}
	r.recordDecoding(cmd)

	rows := []*machine.Row{row}
	if s := end.signal; s != nil {
		r.recordReceipt(row, s)
		if !r.setAsideIfUnreadable(row) {
			s.Status = machine.Succeeded
			s.Ended = row.Ended
			rows = append(rows, s)
		}
	}
	repeatedCallSucceeded := cmd.mayHaveRun && cmd.call != nil && row.Status == machine.Succeeded
	if !repeatedCallSucceeded || r.ReportSuccess { // With ReportSuccess, every success is reported in any case.
		return r.hold(ctx, rows)
	}
	// A repeated call has succeeded. An earlier run may have reported its branch to the coordinator as failed, so
	// correct that report.
	if err := r.write(ctx, &machine.Batch{Done: rows}); err != nil {
		return err
	}
	r.ReportCorrected(ctx, row)
	return nil
}

// await waits until a call, timer or wait ends. If a step's backoff expires first, it returns a completion without a
// command. It returns errUndo after the saga's timeout or an undo request, and driver.ErrClosed if the engine stops the
// run.
func (r *run) await(ctx context.Context) (completion, error) {
	deadlineTimer := time.NewTimer(time.Until(r.deadline))
	defer deadlineTimer.Stop()
	retryDue := r.nextRetry()
	wake := r.listen()
	defer r.unlisten(wake)
	for {
		end, wait, err := r.pollWaits(ctx)
		if err != nil {
			return end, err
		}
		if end.command != nil {
			return end, nil
		}

		var closing <-chan struct{}
		if r.callsInFlight == 0 { // With no call in flight, nothing is lost by stopping as soon as the engine begins to close.
			closing = r.Parked()
		}
		select {
		case end = <-r.results:
			r.callsInFlight--
			if errors.Is(end.fatal, driver.ErrClosed) {
				// A nested saga has stopped because the engine is closing. Keep waiting, as parallel steps may still
				// finish.
				end = completion{}
			}
		case <-time.After(wait):
		case <-wake:
		case <-retryDue:
			return completion{}, nil
		case <-deadlineTimer.C:
			r.inst.Failure = &machine.Failure{Class: "Timeout", Message: fmt.Sprintf("it has taken longer than %v", r.program.Timeout)}
			return end, errUndo
		case <-r.undoRequested:
			r.inst.Failure = r.undoCause()
			return end, errUndo
		case <-closing:
			return end, driver.ErrClosed
		case <-ctx.Done():
			return end, driver.ErrClosed
		}

		if ctx.Err() != nil {
			// Discard the result of a call that was canceled: it does not show the step's real outcome.
			return end, driver.ErrClosed
		}
		if end.command != nil {
			return end, nil
		}
	}
}
