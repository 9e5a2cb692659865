package code

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file finds unread signals: signals that were accepted for a saga that then ended without waiting for them.
//
// After storing a signal, the sender checks that the saga is still open. So every accepted signal is stored before the
// saga ends, and a single read after the end finds them all. The engine makes that read in the background, about once a
// second for all sagas that have ended, so it delays none of them.

// signalCheck is a queued check for the unread signals of an ended saga.
type signalCheck struct {
	// instance has only the fields that identify the saga.
	instance *machine.Instance
	program  *Program
	// notice is a task that is stored in the log if the program has an
	// OnUnreadSignal handler. It makes another node do the check if this node dies.
	notice machine.Notice
	// notBefore delays the check after a failure.
	notBefore time.Time
	// returned counts the calls of the handler that have returned. startHandler sets it.
	returned *atomic.Int64
}

// checkInterval is the interval between rounds of checks. It must differ from the intervals of the other polls, because
// the simulator identifies polls by their intervals.
const checkInterval = 900 * time.Millisecond

// handlerRetryDelay is the pause before a handler that has failed is called again.
const handlerRetryDelay = 5 * time.Second

// Handlers run one at a time, because programs may rely on that. But a call that exceeds slowHandler continues in the
// background, and up to maxHandlers can run in this way.
const (
	slowHandler = time.Second
	maxHandlers = 64
)

// CheckSignals queues a check for the unread signals of an ended saga. The driver calls it for an overdue notice, for
// example when the node that ended the saga has died.
func (e *Engine) CheckSignals(ctx context.Context, i *machine.Instance, notice machine.Notice) {
	e.mu.Lock()
	_, queued := e.signalChecks[i.ID]
	e.mu.Unlock()
	if queued {
		return
	}
	// After an error, the notice stays in the log, and the driver calls CheckSignals again later. A process that lacks
	// the handler leaves the notice to other nodes.
	log, d, err := e.Load(ctx, i.ID)
	if err != nil {
		return
	}
	if p, err := e.programOf(ctx, log.Instance, d); err == nil && p.Run != nil && p.OnUnreadSignal != nil {
		e.queueSignalCheck(log.Instance, p, notice)
	}
}

func (e *Engine) queueSignalCheck(i *machine.Instance, p *Program, notice machine.Notice) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.signalChecks[i.ID] = signalCheck{instance: identityOf(i), program: p, notice: notice}
}

// watchEnded starts the background loop that runs the queued checks until the engine closes.
func (e *Engine) watchEnded(ctx context.Context) {
	e.Every(ctx, checkInterval, func(ctx context.Context) bool {
		e.checkEnded(ctx, func(c signalCheck) bool { return !time.Now().Before(c.notBefore) })
		return true
	})
}

// lastCheckTimeout is the timeout of ReportUnread.
const lastCheckTimeout = 250 * time.Millisecond

// ReportUnread runs the checks that are still queued when the engine closes, and logs the unread signals that they
// find. Call it after Close. Sagas that have an OnUnreadSignal handler are left to other nodes.
func (e *Engine) ReportUnread(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastCheckTimeout)
	defer cancel()
	e.checkEnded(ctx, func(c signalCheck) bool { return c.program.OnUnreadSignal == nil && ctx.Err() == nil })
}

// checkEnded runs the queued checks for which due returns true. A check that fails stays in the queue.
func (e *Engine) checkEnded(ctx context.Context, due func(signalCheck) bool) {
	e.mu.Lock()
	checks := slices.Collect(maps.Values(e.signalChecks))
	checks = slices.DeleteFunc(checks, func(c signalCheck) bool { return !due(c) || e.handling[c.instance.ID] })
	e.mu.Unlock()
	slices.SortFunc(checks, func(a, b signalCheck) int { return strings.Compare(a.instance.ID, b.instance.ID) })
	for chunk := range slices.Chunk(checks, pollChunk) {
		unread, err := e.readUnread(ctx, chunk)
		if err != nil {
			return
		}
		for _, c := range chunk {
			var signals []*machine.Row
			for _, address := range e.signalAddresses(c.instance) {
				signals = append(signals, unread[address]...)
			}
			if len(signals) > 0 && c.program.OnUnreadSignal != nil {
				e.startHandler(ctx, c, signals)
			} else {
				e.finishCheck(ctx, c, e.handleUnread(ctx, c, signals))
			}
		}
	}
}

// startHandler handles a saga's signals, and waits for the result until one call takes longer than slowHandler.
func (e *Engine) startHandler(ctx context.Context, c signalCheck, signals []*machine.Row) {
	select {
	case e.handlerSlots <- struct{}{}:
	case <-ctx.Done():
		return
	}
	e.mu.Lock()
	e.handling[c.instance.ID] = true
	e.mu.Unlock()
	c.returned = new(atomic.Int64)
	running, finished := context.WithCancel(ctx)
	defer finished()
	e.UntilClosing(ctx, func(ctx context.Context) {
		defer finished()
		e.finishCheck(ctx, c, e.handleUnread(ctx, c, signals))
		<-e.handlerSlots
	})
	for seen := int64(-1); seen != c.returned.Load() && running.Err() == nil; {
		seen = c.returned.Load()
		driver.Sleep(running, slowHandler)
	}
}

// readUnread returns the unread signals of the sagas in checks, keyed by the instance or mailbox ID under which they
// are stored.
func (e *Engine) readUnread(ctx context.Context, checks []signalCheck) (map[string][]*machine.Row, error) {
	var addresses []string
	for _, c := range checks {
		addresses = append(addresses, e.signalAddresses(c.instance)...)
	}
	unread := map[string][]*machine.Row{}
	err := e.Poll(ctx, "unread signals", func() error {
		rows, err := e.Store.Signals(ctx, addresses)
		for _, row := range rows {
			unread[row.InstanceID] = append(unread[row.InstanceID], row)
		}
		return err
	})
	return unread, err
}

// finishCheck removes a successful check from the queue, together with its notice. If err is not nil, it schedules a
// retry instead.
func (e *Engine) finishCheck(ctx context.Context, c signalCheck, err error) {
	failedNowOrBefore := err != nil || !c.notBefore.IsZero()
	if c.program.OnUnreadSignal != nil && failedNowOrBefore && ctx.Err() == nil {
		e.TrackFollowUp(ctx, c.instance, "saga: an unread signal could not be handled; trying again", err)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.handling, c.instance.ID)
	if e.signalChecks[c.instance.ID].notice != c.notice { // The saga has ended again, and needs another check.
		return
	}
	if err != nil {
		c.notBefore = time.Now().Add(handlerRetryDelay)
		e.signalChecks[c.instance.ID] = c
		return
	}
	delete(e.signalChecks, c.instance.ID)
	if c.program.OnUnreadSignal != nil {
		e.RemoveLater(c.notice)
	}
}

// handleUnread passes a saga's unread signals to its handler, or logs them.
func (e *Engine) handleUnread(ctx context.Context, c signalCheck, signals []*machine.Row) error {
	i := c.instance
	// Signals that were sent before the saga started may still be in its mailbox,
	// under its business key. Move them first.
	if early := mailboxSignals(i, signals); len(early) > 0 {
		err := e.moveFromMailbox(i, early, func(b *machine.Batch) error {
			b.Post = nil // The saga has ended, so it needs no notice to wake it.
			return e.Store.Write(ctx, b)
		})
		if err != nil {
			return err
		}
		signals, err = e.Store.Signals(ctx, []string{i.ID})
		if err != nil {
			return err
		}
	}
	var failures []error
	for _, s := range signals {
		if c.program.OnUnreadSignal == nil {
			e.Logger.Warn("saga: it has ended without receiving a signal that it had accepted; "+
				"set Flow.OnUnreadSignal to handle such signals, or see `qiao saga settle --help`",
				"saga", i.ID, "business_key", i.BusinessKey, "signal", s.Name)
		} else if err := e.callHandler(ctx, c, s); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", s.Name, err))
		}
	}
	return errors.Join(failures...)
}

// callHandler gives one signal to the handler, and then marks it as skipped, so that it is neither handled nor listed again.
func (e *Engine) callHandler(ctx context.Context, c signalCheck, s *machine.Row) error {
	defer c.returned.Add(1)
	signal := sagalog.SignalOf(s, c.instance)
	if c.instance.ParentID != "" {
		key, err := history.Tree{Load: func(id string) (*machine.Log, error) { return e.Store.Load(ctx, id) }}.BusinessKey(c.instance)
		if err != nil {
			return err
		}
		signal.BusinessKey = key
	}
	callCtx, cancel := context.WithTimeout(xid.NewContext(sqlctx.Callback(ctx), ""), e.InvokeTimeout) // explicitly outside of any global transaction
	defer cancel()
	defer e.WatchCall(callCtx, c.instance.ID, "OnUnreadSignal")()
	result := make(chan error)
	driver.Go(result, driver.ErrBrokeOff, func() error {
		return e.Protect(c.instance.ID, "OnUnreadSignal", func() error {
			return c.program.OnUnreadSignal(callCtx, signal)
		})
	})
	if err := <-result; err != nil {
		return err
	}
	s.Status = machine.Skipped
	s.Ended = time.Now().UTC().Truncate(time.Millisecond)
	return e.Store.Write(ctx, &machine.Batch{Done: []*machine.Row{s}})
}
