package code

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// A signal is a named message for a saga, such as "paid". It is stored as an
// unfinished row in the saga's log, and the row is finished when the saga receives
// it. The tables are Seata's, so some columns are reused: ServiceMethod identifies
// the payload's Go type, and ServiceType holds the time of sending.

// ErrEnded means that the saga has ended or is being undone, so it cannot receive the signal.
var ErrEnded = errors.New("the saga has ended")

// SignalOptions holds the options for sending one signal.
type SignalOptions struct {
	// Key is an idempotency key: a saga gets only one signal of the same name and key, so a Signal with an unknown
	// outcome can be retried.
	Key string
}

// Signal stores a signal for the saga with the given ID, and wakes the saga if it is waiting in this process.
func (e *Engine) Signal(ctx context.Context, id, name string, payload any, o SignalOptions) error {
	if err := e.signal(ctx, id, name, payload, o); err != nil {
		return fmt.Errorf("saga: signal %q to %s: %w", name, id, err)
	}
	e.notify(id, name)
	return nil
}

func (e *Engine) signal(ctx context.Context, id, name string, payload any, o SignalOptions) error {
	if err := driver.RefuseInTransaction(ctx); err != nil {
		return err
	}
	row, err := newSignal(name, payload, o)
	if err != nil {
		return err
	}
	i, err := e.Instance(ctx, id)
	if err != nil {
		return err
	}
	return e.send(ctx, i, row, o)
}

// newSignal returns the log row for a signal. The caller must set its InstanceID. If o has a key, the row's ID is
// derived from the name and the key, so that the log rejects a duplicate.
func newSignal(name string, payload any, o SignalOptions) (*machine.Row, error) {
	if name == "" || len(name) > 100 {
		return nil, errors.New("want a name of 1 to 100 bytes")
	}
	text, err := exactjson.Export(payload)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	id := sagalog.NewID(now)
	if o.Key != "" {
		sum := sha256.Sum256([]byte(name + "\x00" + o.Key))
		id = "signal-" + hex.EncodeToString(sum[:16])
	}
	return &machine.Row{ID: id, Name: name, Type: string(history.Signal),
		ServiceMethod: typeID(reflect.TypeOf(payload)), ServiceType: sentPrefix + strconv.FormatInt(now.UnixMilli(), 10),
		Started: now.UTC().Truncate(time.Millisecond), Status: machine.Running, Input: string(text)}, nil
}

var errMachineSignal = errors.New("a state machine takes no signals")

// receiverOf returns the definition of an instance, or errMachineSignal if it is not a saga in code.
func (e *Engine) receiverOf(ctx context.Context, i *machine.Instance) (sagalog.Definition, error) {
	d, err := e.DefinitionOf(ctx, i)
	if err != nil {
		return d, err
	}
	if d.Type != sagalog.Code {
		return d, errMachineSignal
	}
	return d, nil
}

// send stores a signal for a saga that has started.
func (e *Engine) send(ctx context.Context, i *machine.Instance, row *machine.Row, o SignalOptions) error {
	d, err := e.receiverOf(ctx, i)
	switch {
	case err != nil:
		return err
	case refusesSignals(i) && o.Key == "":
		return ErrEnded
	case refusesSignals(i): // The signal has an idempotency key, so it may repeat a signal that the saga has received.
		return e.checkDelivered(ctx, i.ID, row.ID)
	}
	row.InstanceID = i.ID
	row.ServiceName = d.Name
	isNew, err := e.storeSignal(ctx, row, e.SignalNotice(i.ID), o)
	if err != nil {
		return err
	}
	return e.checkStillOpen(ctx, row, isNew)
}

// storeSignal writes the row of a signal together with its notices, which tell the
// saga's node to wake the saga. isNew is false if a signal with the same idempotency
// key is already stored. It first checks that the payload will fit into the log as
// the result of a wait.
func (e *Engine) storeSignal(ctx context.Context, row *machine.Row, notices []machine.Notice, o SignalOptions) (isNew bool, err error) {
	delivered := &machine.Row{}
	history.New(nil).End(delivered, row.Started, row.Input.(string))
	if err := e.Log().Takes(delivered.Output); err != nil {
		return false, err
	}
	err = e.Store.Write(ctx, &machine.Batch{Begun: []*machine.Row{row}, Post: notices})
	if o.Key != "" && errors.Is(err, sagalog.ErrExists) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, nil
}

// checkStillOpen is called after a signal has been stored. It returns ErrEnded if the saga has ended in the meantime
// without receiving the signal. If the saga is still open, it will either receive the signal or find it unread after
// its end.
func (e *Engine) checkStillOpen(ctx context.Context, row *machine.Row, isNew bool) error {
	id := row.InstanceID
	i, err := e.Instance(ctx, id)
	if err != nil { // Report success anyway. If the caller retried without an idempotency key, it would send a second signal.
		e.Logger.Warn("saga: a signal is stored, but whether its saga is still running is unknown; "+
			"`qiao saga list --unread-signals` shows it if it came too late", "saga", id, "signal", row.Name, "error", err)
		return nil
	}
	if !refusesSignals(i) {
		return nil
	}
	err = e.checkDelivered(ctx, id, row.ID)
	if errors.Is(err, ErrEnded) && isNew {
		// The sender gets ErrEnded and handles this signal, so mark it as failed to keep it from also being listed as
		// unread. The row stays unfinished, because a finished row counts as delivered. If the write fails, the only
		// effect is that the signal is listed.
		refused := *row
		refused.Status = machine.Failed
		_ = e.Store.Write(ctx, &machine.Batch{Again: []*machine.Row{&refused}})
	}
	return err
}

// checkDelivered checks a signal for a saga that no longer accepts signals. It returns nil if the saga has received the
// signal with this row ID, even if it has since handed the signal back. Otherwise it returns ErrEnded.
func (e *Engine) checkDelivered(ctx context.Context, id, rowID string) error {
	log, err := e.Store.Load(ctx, id)
	if err != nil {
		return fmt.Errorf("the saga takes no more signals, and whether it has got this one is unknown: %w", err)
	}
	showsReceipt := func(r *machine.Row) bool {
		return r.ID == rowID && r.Finished() || history.ReceivedBy(r).RowID == rowID
	}
	if slices.ContainsFunc(log.Rows, showsReceipt) {
		return nil
	}
	return ErrEnded
}

// refusesSignals reports whether an instance no longer accepts signals, because it
// has ended or is being undone. A saga that has halted, that is, ended with the
// status Unknown, still accepts them, since it may be continued.
func refusesSignals(i *machine.Instance) bool {
	hasEnded := !i.Live && i.Status != machine.Unknown
	return i.Compensation != "" || hasEnded
}

// sentPrefix starts the ServiceType column of a signal's row, which holds the time of sending in Unix milliseconds, as
// in "t1700000000000". The tables' time columns cannot be used, because they are in local time and ambiguous when
// daylight saving time ends. The prefix keeps history.Begun from reading the value as a sequence number.
const sentPrefix = "t"

// sentAt returns the time at which a signal was sent.
func sentAt(signal *machine.Row) time.Time {
	if ms, err := strconv.ParseInt(strings.TrimPrefix(signal.ServiceType, sentPrefix), 10, 64); err == nil {
		return time.UnixMilli(ms)
	}
	return signal.Started // sent by an earlier release
}
