package code

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// maxWait is the longest sleep between two calls of pollWaits.
const maxWait = time.Hour

// This file decides when a saga's timers and waits end. A wait is for one of several
// signals, which are named messages stored in the saga's log. The run reads them
// into its inbox. Timers and waits are commands, and have a due time unless they
// wait without a limit.

// pollWaits checks the open timers and waits without blocking on them. If a wait has a signal, or a timer or wait has
// expired, it returns that command's completion. Otherwise it returns an empty completion, and how long to sleep until
// the next expiry.
func (r *run) pollWaits(ctx context.Context) (end completion, wait time.Duration, err error) {
	// Take the time before reading the signals, so that the read sees every signal that was sent before an expiry.
	now := time.Now()
	if err := r.fillInbox(ctx); err != nil {
		return end, 0, err
	}

	// Find the timer or wait that is due first.
	var earliest *command
	for _, cmd := range r.openCommands {
		if !cmd.due.IsZero() && (earliest == nil || cmd.due.Before(earliest.due)) {
			earliest = cmd
		}
	}
	expired := earliest != nil && !earliest.due.After(now)

	// Find the oldest wait that has a signal. Skip signals that were sent after the expiry.
	var receiver *command
	var signal *machine.Row
	for _, cmd := range r.openCommands {
		next := r.nextSignal(cmd)
		if next == nil || (expired && cameAfter(next, earliest)) {
			continue
		}
		if receiver == nil || history.Begun(cmd.row) < history.Begun(receiver.row) {
			receiver = cmd
			signal = next
		}
	}

	switch {
	case receiver != nil:
		if taken, err := r.takeSignal(ctx, signal); !taken {
			return end, 0, err
		}
		text, _ := signal.Input.(string)
		return completion{command: receiver, value: text, status: machine.Succeeded, signal: signal}, 0, r.checkPending(receiver, signal)
	case earliest == nil:
		return end, maxWait, nil
	case !expired:
		return end, min(time.Until(earliest.due), maxWait), nil
	}
	end = completion{command: earliest, value: "null", status: machine.Succeeded}
	if len(earliest.awaited) > 0 { // An expired timer succeeds, but an expired wait fails.
		r.warnIfNotInherited(ctx, earliest)
		end.status = machine.Failed
		end.failure = &machine.Failure{Class: "NoSignal", Message: ErrNoSignal.Error()}
	}
	return end, 0, nil
}

// nextSignal returns the oldest signal in the inbox that would end a wait, or nil.
func (r *run) nextSignal(cmd *command) (next *machine.Row) {
	for _, awaited := range cmd.awaited {
		queue := r.inbox[awaited.name]
		if len(queue) == 0 {
			continue
		}
		if next == nil || sentAt(queue[0]).Before(sentAt(next)) {
			next = queue[0]
		}
	}
	return next
}

// cameAfter reports whether a signal was sent after the timer or wait cmd expired. The expiry must then be delivered
// first, even if no node was running the saga at that time. A wait that starts after its due time still receives the
// signals that were sent before it started.
func cameAfter(signal *machine.Row, cmd *command) bool {
	sent := sentAt(signal)
	return sent.After(cmd.due) && sent.After(cmd.row.Started)
}

func (cmd *command) signalNames() (names []string) {
	for _, awaited := range cmd.awaited {
		names = append(names, awaited.name)
	}
	return names
}

// awaitedSignals returns the sorted names of the signals that the run waits for.
func (r *run) awaitedSignals() (names []string) {
	for _, cmd := range r.openCommands {
		names = append(names, cmd.signalNames()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// fillInbox reads the awaited signals from the log into r.inbox. Signals that were
// sent by business key before the saga started are in its mailbox. They are moved to
// the saga first, and then read again.
func (r *run) fillInbox(ctx context.Context) error {
	names := slices.DeleteFunc(r.awaitedSignals(), func(name string) bool { return len(r.inbox[name]) > 0 })
	if len(names) == 0 {
		return nil
	}
	sources := r.signalSources()
	var addresses []string
	for _, i := range sources {
		addresses = append(addresses, r.e.signalAddresses(i)...)
	}
	rows, err := r.Log().SignalsOf(ctx, addresses, names)
	owner := sources[len(sources)-1]
	if early := mailboxSignals(owner, mailboxSignals(r.inst, rows)); len(early) > 0 {
		if err := r.e.moveFromMailbox(owner, early, func(b *machine.Batch) error { return r.write(ctx, b) }); err != nil {
			return err
		}
		return r.fillInbox(ctx)
	}
	seen := map[string]bool{}
	for _, row := range rows { // The store may return extra rows, because MySQL compares names without regard to case.
		if _, wanted := slices.BinarySearch(names, row.Name); wanted && !seen[row.ID] && r.mayReceive(row) {
			r.inbox[row.Name] = append(r.inbox[row.Name], row)
			seen[row.ID] = true
		}
	}
	return err
}

// listener is the registration of a run that waits for signals: the names of those signals, and the channel that wakes
// the run.
type listener struct {
	names []string
	wake  chan struct{}
}

// notify wakes an instance if it waits for a signal of that name.
func (e *Engine) notify(id, name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range e.waiting[id] {
		if slices.Contains(l.names, name) {
			l.notify()
		}
	}
}

// Wake makes a waiting saga read its signals from the log. It reports whether the saga is waiting for a signal in this
// process.
func (e *Engine) Wake(id string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range e.waiting[id] {
		l.notify()
	}
	return len(e.waiting[id]) > 0
}

func (l listener) notify() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// listen registers the run as waiting for signals, and returns the channel on which notify wakes it. It returns nil if
// the run waits for no signal.
func (r *run) listen() chan struct{} {
	names := r.awaitedSignals()
	if len(names) == 0 {
		return nil
	}
	wake := make(chan struct{}, 1)
	r.e.mu.Lock()
	defer r.e.mu.Unlock()
	for _, i := range r.signalSources() {
		r.e.waiting[i.ID] = append(r.e.waiting[i.ID], listener{names, wake})
	}
	return wake
}

func (r *run) unlisten(wake chan struct{}) {
	if wake == nil {
		return
	}
	r.e.mu.Lock()
	defer r.e.mu.Unlock()
	for _, i := range r.signalSources() {
		r.e.waiting[i.ID] = slices.DeleteFunc(r.e.waiting[i.ID], func(l listener) bool { return l.wake == wake })
		if len(r.e.waiting[i.ID]) == 0 {
			delete(r.e.waiting, i.ID)
		}
	}
}
