package code

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// run is one run of a saga in code: from its start, or from what the log has of it, to its end. One goroutine owns it,
// and lets its coroutines run by turns.
type run struct {
	driver.Transaction
	e       *Engine
	program *Program
	inst    *machine.Instance
	h       *history.History
	// deadline is when the saga times out.
	deadline time.Time
	// timeout is the time-out of the outermost saga.
	timeout time.Duration
	// held is the last result, if it has yet to be written.
	held *heldResult
	// endedBefore: an earlier run has ended with a failed compensation.
	endedBefore bool
	// replayed is closed when the replay has reached the end of the log.
	replayed     chan struct{}
	markReplayed func()

	coroutines, ready []*coroutine
	current           atomic.Pointer[coroutine]
	yielded           chan struct{}
	unwinding         bool
	// now is the time of the last event that the function knows.
	now      time.Time
	versions map[string]int
	// issued are the commands since the last event; open are the unfinished ones, by path; all are those that the
	// function has reached, by path.
	issued    []*command
	open, all map[string]*command
	// refused is why the function cannot be run.
	refused error
	out     string
	// undoRequested is closed to interrupt and undo the saga; undoNested passes that on to its nested sagas.
	undoRequested <-chan struct{}
	undoNested    chan struct{}
	// undoing: the saga is undone as soon as the function is where the log is.
	undoing bool
	// undone is the row whose compensation is under way.
	undone *machine.Row
	// first: the run has started the saga, so that this code wrote all of its log.
	first bool
	// dry: the run stops at the end of the log.
	dry bool
	// suspect is a possible change of the code. Only a dry run fails for it, as the code may well be unchanged.
	suspect error
	// hint is a possible reason for the function to depart from the log.
	hint string
	// warned has the names of the places that warn has reported.
	warned map[string]bool
	// inbox has the signals that were read and not yet delivered, by name, oldest first.
	inbox map[string][]*machine.Row

	// calls are steps and inner sagas under way.
	results chan completion
	calls   int
}

// newRun returns a run of an instance that the engine has activated.
func (e *Engine) newRun(p *Program, i *machine.Instance, rows []*machine.Row) *run {
	r := &run{Transaction: e.TransactionOf(i, p.Key(), true), e: e, program: p, inst: i, h: history.New(rows),
		replayed: make(chan struct{}), yielded: make(chan struct{}), versions: map[string]int{}, undoNested: make(chan struct{}),
		open: map[string]*command{}, all: map[string]*command{}, results: make(chan completion), undoing: i.Compensation != "",
		deadline: time.Now().Add(p.Timeout), warned: map[string]bool{}, inbox: map[string][]*machine.Row{}}
	r.timeout = p.Timeout
	r.endedBefore = slices.ContainsFunc(rows, func(row *machine.Row) bool {
		// A crash can come between the failure and the end, so the row alone does not prove that the saga has ended.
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

// errUndo ends the function of a saga that is to be undone where it is.
var errUndo = errors.New("the saga is undone")

// run takes the instance to its end. An error leaves it where the log has it.
func (r *run) run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	calls, stopCalls := context.WithCancel(ctx)
	defer stopCalls()
	// Strands, calls and inner sagas must not outlive the run.
	defer func() {
		r.unwind()
		stop()
		for ; r.calls > 0; r.calls-- {
			<-r.results
		}
	}()
	main, err := r.play(ctx, calls)
	if errors.Is(err, errUndo) {
		stopCalls()
		close(r.undoNested)
		return r.interrupted(ctx)
	}
	if err != nil {
		return cmp.Or(r.flush(ctx), err)
	}
	r.markReplayed()
	return r.returned(ctx, main.err)
}

// checkReplay returns an error unless the function reaches every action in the log. It writes and calls nothing.
func (r *run) checkReplay(ctx context.Context) error {
	defer r.unwind()
	r.undoing = true
	if _, err := r.play(ctx, ctx); !errors.Is(err, errUndo) {
		return err
	}
	return nil
}

// play runs the function until it returns.
func (r *run) play(ctx, calls context.Context) (*coroutine, error) {
	in, _ := r.inst.StartParams[codeIn].(string)
	if !r.first && (!r.undoing || r.h.Behind()) { // a saga that has done nothing can always be undone
		if err := r.checkValue(history.Place{}, in, r.program.Input, r.inst.StartParams); err != nil {
			return nil, err
		}
	}
	main := r.spawn(nil, "", func(c *Context) (err error) {
		v := reflect.New(r.program.Input).Interface()
		if err := r.Unmarshal([]byte(in), v); err != nil {
			return fmt.Errorf("the input of %s: %w", r.program.Name, err)
		}
		r.out, err = r.program.Run(c, v)
		return err
	})
	for !main.ended {
		if err := r.advance(ctx, calls, main); err != nil {
			return nil, err
		}
	}
	return main, r.changed(r.h.Complete())
}

// advance lets the function run until it waits, makes durable what it has begun, and
// gives it the next result.
func (r *run) advance(ctx, calls context.Context, main *coroutine) error {
	r.runReady()
	if r.refused != nil {
		return r.refused
	}
	if err := r.begin(ctx); err != nil {
		return err
	}
	if main.ended {
		return nil
	}
	rows, err := r.nextResults(ctx, calls)
	for _, row := range rows {
		cmd := r.open[row.ServiceMethod]
		delete(r.open, cmd.place.Path)
		r.now = history.Ended(row)
		r.ready = append(r.ready, cmd.waiting...)
	}
	return err
}

// begin compares the commands that the function gave with the log, and writes those
// that are new, all at once.
func (r *run) begin(ctx context.Context) error {
	var b machine.Batch
	for _, cmd := range r.issued {
		if r.undoing && !r.h.Has(cmd.place.Path) { // the request to undo came before this
			continue
		}
		if first := r.open[cmd.place.Path]; first != nil { // branches that ask for one version share its row
			cmd.row, first.waiting = first.row, append(first.waiting, cmd.waiting...)
			continue
		}
		row, err := r.h.Visit(cmd.place)
		if err != nil {
			return r.changed(err)
		}
		if row == nil && r.dry {
			return errEndOfLog
		}
		r.open[cmd.place.Path], r.all[cmd.place.Path] = cmd, cmd
		if cmd.row = row; row != nil {
			cmd.repeats = !row.Finished()
			if row.ForUpdate && cmd.undo == nil {
				r.warn(r.undoIsGone(cmd))
			}
			if until := untilOf(row); !until.IsZero() { // the log knows
				cmd.due = until
			}
			cmd.retry.restore(row)
			continue
		}
		if err := r.checkDeadline(cmd); err != nil {
			return r.abortStep(err, cmd)
		}
		cmd.row = &machine.Row{InstanceID: r.inst.ID, Name: cmd.place.Name, Type: string(cmd.place.Kind), ServiceName: r.program.Key(),
			ServiceMethod: cmd.place.Path, Started: time.Now().UTC().Truncate(time.Millisecond), Input: cmd.input, Status: machine.Running}
		cmd.row.ForUpdate = cmd.undo != nil
		if err := r.assignID(ctx, cmd.row); err != nil {
			return r.abortStep(err, cmd)
		}
		r.h.Number(cmd.row)
		b.Begun = append(b.Begun, cmd.row)
	}
	r.issued = nil
	if len(b.Begun) == 0 {
		return nil
	}
	for _, row := range b.Begun {
		if cmd := r.open[row.ServiceMethod]; cmd.value != "" { // versions
			r.h.End(row, time.Now(), cmd.value)
			row.Status = machine.Succeeded
			b.Done = append(b.Done, row)
		}
	}
	return r.writeBegun(ctx, &b)
}

// writeBegun writes the rows of new commands. If the log refuses them, the saga is undone.
func (r *run) writeBegun(ctx context.Context, b *machine.Batch) error {
	r.UnlessUndoRequested(b)
	err := r.write(ctx, b)
	if err == nil {
		for _, row := range b.Begun {
			r.h.Began(row)
		}
		return nil
	}
	for _, row := range b.Begun {
		r.all[row.ServiceMethod].row = nil
	}
	switch {
	case errors.Is(err, sagalog.ErrUndoRequested):
		r.acceptUndo()
		return errUndo
	case errors.Is(err, sagalog.ErrValue):
		return r.abortStep(err, r.open[b.Begun[0].ServiceMethod])
	}
	return err
}

// acceptUndo makes a request to undo the reason of the instance's failure, and passes it to the rest of the saga.
func (r *run) acceptUndo() {
	r.UndoRunning(r.Root, driver.RollbackRequested())
	r.inst.Failure = r.undoCause()
}

// undoCause is the failure of an instance that is undone from outside.
func (r *run) undoCause() *machine.Failure {
	if r.inst.ParentID != "" {
		return &machine.Failure{Class: "Compensate", Message: "the outer saga is undone"}
	}
	return r.UndoCause(r.Root)
}

// assignID gives a new row its id. Steps and nested sagas get that of a branch.
func (r *run) assignID(ctx context.Context, row *machine.Row) (err error) {
	if kind := history.Kind(row.Type); kind != history.Step && kind != history.Child {
		row.ID = r.RowID()
		return nil
	}
	row.ID, err = r.Branch(ctx, row.Name, "")
	return err
}

// abortStep makes the saga undo itself since a step cannot begin.
func (r *run) abortStep(err error, cmd *command) error {
	f := r.FailureOf(err)
	f.Message = fmt.Sprintf("%s cannot begin: %s", cmd.place.Name, f.Message)
	r.inst.Failure = f
	cmd.row = nil
	return errUndo
}

func untilOf(row *machine.Row) time.Time {
	text, _ := entry[string](row.Input, "until")
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return time.Time{}
	}
	return t
}

// nextResults returns the rows that end next: from the log during a replay, and afterwards by making the calls and
// waiting.
func (r *run) nextResults(ctx, calls context.Context) ([]*machine.Row, error) {
	rows, err := r.h.NextEnds()
	if err != nil {
		return nil, r.changed(err)
	}
	for _, row := range rows {
		if err := r.checkLogged(r.open[row.ServiceMethod]); err != nil {
			return nil, err
		}
	}
	if len(rows) > 0 {
		return rows, nil
	}
	if err := r.h.Complete(); err != nil {
		return nil, r.changed(err)
	}
	r.markReplayed()
	if r.undoing {
		return nil, errUndo
	}
	if r.dry {
		return nil, errEndOfLog
	}
	end, err := r.nextCompletion(ctx, calls)
	if err != nil {
		return nil, err
	}
	if err := r.record(ctx, end); err != nil {
		return nil, err
	}
	return []*machine.Row{end.command.row}, nil
}

// nextCompletion makes the calls that are due, and waits until a command has ended for good.
func (r *run) nextCompletion(ctx, calls context.Context) (completion, error) {
	if err := r.flush(ctx); err != nil { // the function has issued no command whose batch could carry the result
		return completion{}, err
	}
	for {
		for _, cmd := range r.open {
			switch {
			case cmd.launched || cmd.do == nil || cmd.retry.backsOff():
			case cmd.place.Kind == history.Child: // which hears of an undo by itself
				r.launch(ctx, cmd)
			default:
				r.launch(calls, cmd)
			}
		}
		end, err := r.await(ctx)
		switch {
		case err != nil:
			return end, err
		case end.command == nil: // a retry is due
		case !end.command.retry.allows(end):
			return end, nil
		default:
			if err := r.scheduleRetry(ctx, end); err != nil {
				return end, err
			}
		}
	}
}

// launch makes a call in a goroutine of its own.
func (r *run) launch(ctx context.Context, cmd *command) {
	cmd.launched = true
	r.calls++
	broken := completion{command: cmd, status: machine.Unknown, failure: r.FailureOf(driver.ErrBrokeOff)}
	driver.Go(r.results, broken, func() completion {
		end := cmd.do(ctx)
		end.command = cmd
		return end
	})
}

// record adds the end of a command to the history, and to the log.
func (r *run) record(ctx context.Context, end completion) error {
	if end.fatal != nil {
		return end.fatal
	}
	cmd, row := end.command, end.command.row
	if cmd.place.Kind == history.Child && cmd.repeats && end.status == machine.Succeeded { // it may have ended earlier
		if err := r.checkValue(cmd.place, end.value, cmd.result, nil); err != nil {
			return err
		}
	}
	row.Status, row.Failure = end.status, end.failure
	r.h.End(row, time.Now(), end.value)
	if err := r.Log().Takes(row.Output); err != nil { // it is in doubt, and undone as such
		row.Status, row.Failure = machine.Unknown, r.FailureOf(err)
		r.h.End(row, time.Now(), "")
	}
	if len(cmd.awaited) > 1 && end.signal != nil {
		row.Output.(map[string]any)[keySignal] = end.signal.Name
	}
	if r.program.OnUnreadSignal != nil && end.signal != nil {
		row.Output.(map[string]any)[keySignalRow] = end.signal.ID
	}
	r.noteReading(cmd)
	rows := []*machine.Row{row}
	if s := end.signal; s != nil {
		s.Status, s.Ended = machine.Succeeded, row.Ended
		rows = append(rows, s)
	}
	if !cmd.repeats || cmd.do == nil || row.Status != machine.Succeeded || r.ReportSuccess {
		return r.hold(ctx, rows)
	}
	// An earlier run may have reported the step's branch as failed.
	if err := r.write(ctx, &machine.Batch{Done: rows}); err != nil {
		return err
	}
	r.ReportCorrected(ctx, row)
	return nil
}

// await waits until a call, timer or wait ends. It returns no command if the back-off of a step has passed first.
func (r *run) await(ctx context.Context) (completion, error) {
	limit := time.NewTimer(time.Until(r.deadline))
	defer limit.Stop()
	retryDue := r.nextRetry()
	news := r.listen()
	defer r.unlisten(news)
	for {
		end, wait, err := r.pollWaits(ctx)
		if err != nil || end.command != nil {
			return end, err
		}
		var park <-chan struct{}
		if r.calls == 0 { // nothing is lost by parking it
			park = r.Parked()
		}
		select {
		case end = <-r.results:
			r.calls--
			if errors.Is(end.fatal, driver.ErrClosed) { // an inner saga is parked, and the steps beside it may still end
				end = completion{}
			}
		case <-time.After(wait):
		case <-news:
		case <-retryDue:
			return completion{}, nil
		case <-limit.C:
			r.inst.Failure = &machine.Failure{Class: "Timeout", Message: fmt.Sprintf("it has taken longer than %v", r.program.Timeout)}
			err = errUndo
		case <-r.undoRequested:
			r.inst.Failure = r.undoCause()
			err = errUndo
		case <-park:
			err = driver.ErrClosed
		case <-ctx.Done():
			err = driver.ErrClosed
		}
		if err == nil && ctx.Err() != nil { // what a call said while it was being stopped says nothing
			err = driver.ErrClosed
		}
		if err != nil || end.command != nil {
			return end, err
		}
	}
}
