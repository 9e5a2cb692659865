package outbox

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/ownsql"
)

// This file has one iteration of the relay, the loop that passes the outbox's
// committed messages to the application's Send function. Only the relay that holds
// the lease, a row in the database, may send. It works from r.queue, an in-memory
// snapshot of the waiting messages, and reads their content just before it sends
// them.
//
// If a batch fails, the relay sends its messages one by one to find the culprit. A
// message that fails alone becomes suspect, and so does its topic. Suspect messages
// are kept out of ordinary batches, and are tried singly with a backoff. A message
// that keeps failing while others succeed is set aside: it stays in the table for an
// operator, and later messages with its key wait.

const (
	// databaseTimeout is the timeout for the statements before a call of Send, and separately for the statements after it.
	databaseTimeout = time.Minute
	// firstBatchSize limits the size of the first batch, because the broker's speed is not known yet.
	firstBatchSize = 16
)

// round is one iteration of the relay's loop. It acquires the lease, queues the delayed messages that are due, chooses
// a batch, calls Send, and deletes the sent messages. It calls Send at most once, and only if it holds the lease and
// has messages to send.
//
// It returns how long to wait before the next round. It returns only database errors; a failure of Send is handled by
// handleSendError.
func (r *Relay) round(ctx context.Context) (wait time.Duration, err error) {
	// This context is for the statements that closing the relay may cancel.
	readCtx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	go r.closing.cancelOnFire(readCtx, cancel)

	held, err := r.lease.acquire(readCtx, r.outbox, r.now)
	if err != nil || !held {
		r.queue = queue{} // another relay may send messages now, so the snapshot cannot be trusted any more
		return r.cfg.Lease / 4, err
	}
	leaseCtx, stopRenewing := r.lease.keepAlive(ctx, r.outbox, r.now)
	defer stopRenewing()
	if err := r.deleteSent(ctx); err != nil { // rows that an earlier round could not delete
		return 0, err
	}
	r.queueDue(readCtx)

	chosen, wait, err := r.chooseAttempt(readCtx)
	if err != nil {
		return wait, err
	}
	if len(chosen.batch) == 0 {
		return wait, nil
	}
	messages, batch, err := r.outbox.readMessages(readCtx, chosen.batch)
	if errors.Is(err, errUnreadable) {
		return 0, r.handleMessageFailure(ctx, messages[0], batch, err)
	}
	if len(batch) < len(chosen.batch) { // the snapshot is out of date, so discard it at the end of this round
		defer func() { r.queue = queue{} }()
	}
	if err != nil {
		return r.cfg.Poll, err
	}
	if len(batch) == 0 {
		return r.cfg.Poll, nil
	}

	// Copy the first message and the IDs, because Send may modify the messages.
	first := messages[0]
	rows := make([]rowID, len(batch))
	for i, e := range batch {
		rows[i] = rowID{e.id, messages[i].ID}
	}
	sendAttempt := attempt{batch, chosen.source}
	began := r.now()
	err = r.send(leaseCtx, messages, stopRenewing)
	took := max(r.now().Sub(began), time.Nanosecond) // never zero, because adaptBatchSize divides by it
	if err != nil {
		return r.handleSendError(ctx, first, sendAttempt, took, err)
	}

	r.adaptBatchSize(len(batch), took)
	r.failures.recordSuccess(sendAttempt)
	r.endFailureLog(ctx, batch[0].id) // a message that has failed before is always sent alone
	r.queue.remove(batch, &r.failures)
	// If the topic is no longer suspect, return its passed-over messages to the
	// ordinary order.
	topic := batch[0].topic
	suspects := r.queue.suspects[topic]
	topicRecovered := suspects != nil && !r.failures.topicIsSuspect(topic)
	if topicRecovered && suspects.hasUntried(&r.failures) {
		r.queue.restoreOrder()
	}
	r.pendingDeletes = rows
	return 0, r.deleteSent(ctx)
}

// adaptBatchSize adapts the batch size to the broker's speed, after a successful call of Send with sentCount
// messages. A batch should end well within its timeout, and before Close would cancel it. So the new size is about
// the number of messages that fit into three quarters of sendTimeout, but at most twice the old size.
func (r *Relay) adaptBatchSize(sentCount int, took time.Duration) {
	fitting := float64(sentCount) * 0.75 * float64(r.sendTimeout()) / float64(took)
	limit := min(2*r.batchSize, r.cfg.Batch)
	r.batchSize = int(min(fitting+1, float64(limit)))
}

// chooseAttempt selects the messages for the next call of Send, and takes a new snapshot if the current snapshot has no ready
// messages left. If nothing can be sent now, it returns how long to wait.
func (r *Relay) chooseAttempt(ctx context.Context) (next attempt, wait time.Duration, err error) {
	q := &r.queue
	batch := q.nextBatch(r.batchSize, &r.failures)
	if len(batch) == 0 {
		refreshed, err := q.refresh(ctx, r.outbox, r.minSnapshotRows, r.now)
		if err != nil {
			*q = queue{} // a smaller snapshot may succeed
			return attempt{}, 0, err
		}
		if refreshed && !q.partial { // a complete snapshot shows which failed messages no longer wait
			for _, id := range r.failures.retain(q.entries) {
				r.endFailureLog(ctx, id)
			}
		}
		batch = q.nextBatch(r.batchSize, &r.failures)
	}
	next, wait = r.failures.schedule(q, batch, r.batchSize, r.now())
	// Do not wait if there is something to send, or more to read. If only suspect
	// messages remain, wait for the next of them, but keep polling for new messages.
	switch {
	case len(next.batch) > 0 || q.hasMore():
		return next, 0, nil
	case len(q.suspects) > 0:
		return next, min(wait, r.cfg.Poll), nil
	}
	return next, r.cfg.Poll, nil
}

// sendTimeout returns how long Send may take for one message.
func (r *Relay) sendTimeout() time.Duration { return max(r.cfg.Lease, 10*time.Second) }

// errNotSent means that the relay was closed or lost its lease before it could call Send.
var errNotSent = errors.New("the relay may not send")

// send calls Send with a timeout. If the context ends while Send is still running, it calls onOverdue, which round uses
// to stop renewing the lease. It converts a panic in Send into an error, so that the panic does not crash the
// application that hosts the relay.
func (r *Relay) send(ctx context.Context, messages []Message, onOverdue func()) (err error) {
	r.sending <- struct{}{}
	defer func() { <-r.sending }()
	if r.closing.fired() || ctx.Err() != nil {
		return errNotSent
	}

	const maxTimedMessages = 6 // further messages do not extend the timeout
	timeout := time.Duration(min(len(messages), maxTimedMessages)) * r.sendTimeout()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	go r.canceling.cancelOnFire(ctx, cancel)
	stopWatching := context.AfterFunc(ctx, onOverdue)
	defer stopWatching()
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	for _, m := range messages {
		callfault.Delivering(m.XID)
	}
	return r.cfg.Send(inflight.WithDelivery(ctx), messages)
}

// handleSendError handles an error from Send. m is the first message of the batch. If the batch had several messages, the
// relay switches to sending them one at a time, to find the message that fails. Like round, it returns the time until
// the next round, and any database error.
func (r *Relay) handleSendError(ctx context.Context, m Message, a attempt, took time.Duration, cause error) (wait time.Duration, err error) {
	if errors.Is(cause, errNotSent) || r.canceling.fired() {
		return 0, nil
	}
	batch := a.batch
	if !errors.Is(cause, ErrRefused) {
		// A refusal is no sign of an outage, so it is not recorded here. onCredit is
		// true if a recent success in the topic allows further attempts without a
		// pause.
		onCredit := r.failures.recordFailure(a, r.now(), took)
		if r.failures.broker.count > 1 && !onCredit { // the broker may be down, so do not try many topics in a tight loop
			wait = minBackoff / 2
		}
		if len(batch) == 1 {
			r.queue.addSuspect(batch[0], &r.failures)
		}
	}
	if len(batch) == 1 {
		return wait, r.handleMessageFailure(ctx, m, batch, cause)
	}
	r.batchSize = 1
	r.cfg.Logger.Debug("messages of the outbox were not sent and go one by one", "messages", len(batch), "error", cause)
	return wait, nil
}

// handleMessageFailure handles the failure of m, which must be the only message in batch. It logs the error and records it in the
// message's row. It sets the message aside if the message can never be sent, or has used up its attempts.
func (r *Relay) handleMessageFailure(ctx context.Context, m Message, batch []*entry, cause error) (err error) {
	id := batch[0].id
	streak := r.failures.messages[id]
	// A failure counts towards RelayConfig.Attempts only if the broker has accepted
	// other messages since the message's previous failure (isolated). streak can be
	// nil only if the failure is permanent.
	countsAsAttempt := streak != nil && streak.isolated
	permanent := errors.Is(cause, ErrRefused) || errors.Is(cause, errUnreadable)
	var aside bool
	// Write to the row only if the failure is permanent, counts as an attempt, or is the message's first failure.
	// Otherwise the broker may be down, so skip the write.
	if permanent || countsAsAttempt || streak.count == 1 {
		ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
		defer cancel()
		aside, err = r.outbox.recordFailure(ctx, id, countsAsAttempt, permanent, r.cfg.Attempts, cause)
		if err != nil {
			return err
		}
	}

	details := []any{"message", m.ID, "topic", m.Topic, "key", m.Key, "xid", m.XID, "error", cause}
	if !aside {
		r.log.Failed(ctx, r.outbox.name, strconv.FormatInt(id, 10), "a message of the outbox was not sent; the relay tries again", details...)
		return nil
	}
	r.cfg.Logger.ErrorContext(ctx, "a message of the outbox is set aside: somebody has to look at it", details...)
	r.failures.forget(batch[0])
	batch[0].aside = true
	if batch[0].key == "" { // it holds up nothing, so later snapshots skip it
		r.queue.remove(batch, &r.failures)
	}
	r.endFailureLog(ctx, id)
	return nil
}

// deleteSent deletes the rows of the messages that were sent. The relay sends nothing else until this has succeeded,
// because after a crash every undeleted message would be sent again.
func (r *Relay) deleteSent(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	if _, err := r.outbox.execOnRows(ctx, r.outbox.pool, r.outbox.pool.DeleteByKey("qiao_outbox", ownsql.Primary)+" WHERE", r.pendingDeletes); err != nil {
		return fmt.Errorf("delete messages that were sent: %w", err)
	}
	r.pendingDeletes = nil
	return nil
}
