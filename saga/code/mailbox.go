package code

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file handles signals that are sent by business key to a saga that has not started yet. Such a signal is stored
// in a mailbox, which is a pseudo instance ID derived from the key. It is later moved to the saga as an ordinary
// signal.
//
// A saga may start while the signal is being sent. The sender writes the mailbox first, and then looks for the saga
// again. The saga is stored first, and then reads the mailbox whenever it reads its signals. So either the sender finds
// the saga, or the saga finds the signal.

// SignalByKey sends a signal to the saga with the given business key. The saga need not have started yet.
func (e *Engine) SignalByKey(ctx context.Context, key, name string, payload any, o SignalOptions) error {
	id, err := e.signalByKey(ctx, key, name, payload, o)
	if err != nil {
		return fmt.Errorf("saga: signal %q to the business key %q: %w", name, key, err)
	}
	e.Wake(id)
	return nil
}

// signalByKey stores the signal, and returns the ID of its saga, or "" if the saga has not started.
func (e *Engine) signalByKey(ctx context.Context, key, name string, payload any, o SignalOptions) (string, error) {
	if key == "" {
		return "", errors.New("the business key is empty")
	}
	if err := driver.RefuseInTransaction(ctx); err != nil {
		return "", err
	}
	row, err := newSignal(name, payload, o)
	if err != nil {
		return "", err
	}
	log, err := e.Store.ByBusinessKey(ctx, e.Tenant, key)
	if err == nil {
		return log.Instance.ID, e.send(ctx, log.Instance, row, o)
	}
	if !errors.Is(err, sagalog.ErrNotFound) || errors.Is(err, sagalog.ErrSimilarKey) {
		return "", err
	}

	// The saga has not started, so store the signal in its mailbox.
	if !e.hasMailboxes() {
		return "", fmt.Errorf("%w, and a %T cannot keep a signal for a saga that has not started; it must implement sagalog.Lister", err, e.Store)
	}
	row.InstanceID = sagalog.Mailbox(e.Tenant, key)
	row.ServiceName = e.Tenant
	row.BusinessKey = clip.EllipsisRunes(key, history.KeyColumn)
	isNew, err := e.storeSignal(ctx, row, nil /* notices */, o)
	if err != nil {
		return "", err
	}

	// The saga may have started in the meantime, so look for it again.
	log, err = e.Store.ByBusinessKey(ctx, e.Tenant, key)
	if errors.Is(err, sagalog.ErrNotFound) {
		return "", nil
	}
	if err != nil {
		return "", unnoticedSignalError(err)
	}
	_, err = e.receiverOf(ctx, log.Instance)
	if errors.Is(err, errMachineSignal) {
		return "", err
	}
	if err != nil {
		return "", unnoticedSignalError(err)
	}
	write := func(b *machine.Batch) error { return e.Store.Write(ctx, b) }
	if err := e.moveFromMailbox(log.Instance, []*machine.Row{row}, write); err != nil {
		return "", unnoticedSignalError(err)
	}
	return log.Instance.ID, e.checkStillOpen(ctx, addressedTo(log.Instance, row), isNew)
}

// unnoticedSignalError wraps an error that occurred after a signal was stored in a mailbox, and before it was moved
// to its saga.
func unnoticedSignalError(err error) error {
	return fmt.Errorf("the signal is stored, but its saga may not notice it; send it again with the same SignalOptions.Key: %w", err)
}

// hasMailboxes reports whether the store can keep signals for a saga that has not started.
func (e *Engine) hasMailboxes() bool {
	_, ok := e.Store.(sagalog.Lister)
	return ok
}

// signalAddresses returns the instance IDs under which signals for i may be stored: i.ID, and the ID of its mailbox if
// it has one.
func (e *Engine) signalAddresses(i *machine.Instance) []string {
	if i.BusinessKey == "" || !e.hasMailboxes() {
		return []string{i.ID}
	}
	return []string{i.ID, sagalog.Mailbox(i.Tenant, i.BusinessKey)}
}

// mailboxSignals returns the subset of signals that is still in the mailbox of i.
func mailboxSignals(i *machine.Instance, signals []*machine.Row) []*machine.Row {
	return slices.DeleteFunc(slices.Clone(signals), func(s *machine.Row) bool { return s.InstanceID == i.ID })
}

// moveFromMailbox moves signals from a mailbox to their saga. A moved signal keeps its row ID, so the saga receives it only
// once. That holds even if several processes move it, or if the sender has repeated it with the same idempotency key.
func (e *Engine) moveFromMailbox(i *machine.Instance, early []*machine.Row, write func(*machine.Batch) error) error {
	for _, s := range early {
		moved := *s
		moved.Status = machine.Succeeded
		moved.Ended = time.Now().UTC().Truncate(time.Millisecond)
		// In one batch, insert the saga's copy, finish the mailbox's row, and post a
		// notice that wakes the saga on its node.
		err := write(&machine.Batch{Begun: []*machine.Row{addressedTo(i, s)}, Done: []*machine.Row{&moved}, Post: e.SignalNotice(i.ID)})
		if errors.Is(err, sagalog.ErrExists) { // The saga already has the signal, so only finish the mailbox's row.
			err = write(&machine.Batch{Done: []*machine.Row{&moved}})
		}
		if err != nil && !errors.Is(err, sagalog.ErrNotFound) { // PurgeEarlySignals may have just deleted the signal.
			return err
		}
	}
	return nil
}

// addressedTo returns a copy of a mailbox signal's row, to be inserted into the log of the saga i.
func addressedTo(i *machine.Instance, early *machine.Row) *machine.Row {
	copied := *early
	copied.InstanceID = i.ID
	copied.BusinessKey = ""
	return &copied
}
