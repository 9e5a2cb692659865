package code

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// ErrEnded: the saga has ended or is being undone, so a signal to it reaches nobody.
var ErrEnded = errors.New("the saga has ended")

// SignalOptions are for one signal.
type SignalOptions struct {
	// Key makes a signal one of a kind: a second one with the same key, to the
	// same saga, is not delivered. So a Signal whose outcome is not known can be
	// repeated.
	Key string
}

// Signal gives a signal to an instance. text is its payload, as JSON.
func (e *Engine) Signal(ctx context.Context, id, name, text string, o SignalOptions) error {
	if err := e.signal(ctx, id, name, text, o); err != nil {
		return fmt.Errorf("saga: signal %q to %s: %w", name, id, err)
	}
	e.nudge(id)
	return nil
}

func (e *Engine) signal(ctx context.Context, id, name, text string, o SignalOptions) error {
	if name == "" || len(name) > 100 {
		return errors.New("want a name of 1 to 100 bytes")
	}
	now := time.Now()
	rowID := sagalog.NewID(now)
	if o.Key != "" {
		sum := sha256.Sum256([]byte(name + "\x00" + o.Key))
		rowID = "signal-" + hex.EncodeToString(sum[:16])
	}
	log, d, err := e.Load(ctx, id)
	switch {
	case err != nil:
		return err
	case d.Type != sagalog.Code:
		return errors.New("a state machine takes no signals")
	case hearsNothing(log.Instance):
		return undelivered(log, rowID)
	}
	delivered := &machine.Row{}
	history.New(nil).End(delivered, now, text)
	if err := e.Log().Takes(delivered.Output); err != nil {
		return err
	}
	row := &machine.Row{ID: rowID, InstanceID: id, Name: name, Type: string(history.Signal), ServiceName: d.Name,
		Started: now.UTC().Truncate(time.Millisecond), Status: machine.Running, Input: text}
	err = e.Store.Write(ctx, &machine.Batch{Begun: []*machine.Row{row}})
	if err != nil && (o.Key == "" || !errors.Is(err, sagalog.ErrExists)) {
		return err
	}
	// The saga may have ended before the write. If that cannot be read, the signal counts as sent: a repetition would be a second one.
	if log, _, err = e.Load(ctx, id); err == nil && hearsNothing(log.Instance) {
		return undelivered(log, rowID)
	}
	return nil
}

// undelivered returns ErrEnded unless the saga has got the signal with this id.
func undelivered(log *machine.Log, id string) error {
	if slices.ContainsFunc(log.Rows, func(r *machine.Row) bool { return r.ID == id && r.Finished() }) {
		return nil
	}
	return ErrEnded
}

// hearsNothing tells whether an instance takes no more signals: it has ended, or is being undone.
func hearsNothing(i *machine.Instance) bool {
	return i.Compensation != "" || !i.Live && i.Status != machine.Unknown
}

// nudge lets an instance look for signals.
func (e *Engine) nudge(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	select {
	case e.waiting[id] <- struct{}{}:
	default:
	}
}

// listen returns what tells of signals while a run waits for some.
func (r *run) listen() chan struct{} {
	for _, cmd := range r.open {
		if cmd.signal != "" {
			news := make(chan struct{}, 1)
			r.e.mu.Lock()
			defer r.e.mu.Unlock()
			r.e.waiting[r.inst.ID] = news
			return news
		}
	}
	return nil
}

func (r *run) unlisten(news chan struct{}) {
	if news != nil {
		r.e.mu.Lock()
		defer r.e.mu.Unlock()
		delete(r.e.waiting, r.inst.ID)
	}
}

// watchEvery is how often signals are looked for that other processes took in.
const watchEvery = time.Second

// watchSignals looks for signals until the engine closes. The caller holds e.mu.
func (e *Engine) watchSignals(ctx context.Context) {
	if e.watching {
		return
	}
	e.watching = true
	ctx, stop := context.WithCancel(ctx)
	e.Background(func() { <-e.Parked(); stop() }) // also a read that hangs
	e.Background(func() {
		for driver.Sleep(ctx, watchEvery) {
			e.mu.Lock()
			ids := slices.Collect(maps.Keys(e.waiting))
			e.mu.Unlock()
			rows, err := e.Store.Signals(ctx, ids)
			if err != nil && ctx.Err() == nil {
				e.Logger.Warn("saga: signals from other processes could not be read; trying again", "error", err)
			}
			for _, row := range rows {
				e.nudge(row.InstanceID)
			}
		}
	})
}
