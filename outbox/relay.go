package outbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ErrRefused means that the broker will never accept a message, for example because
// it is too large. If the error of Send wraps it, the message is set aside at once:
// it stays in the table as a dead letter, and holds up the later messages with its key.
var ErrRefused = errors.New("the broker refuses the message")

// RelayConfig configures how a [Relay] sends messages.
type RelayConfig struct {
	// Send passes messages to the broker, and returns when the broker has stored them durably. It is required. Calls
	// never overlap.
	//
	// Messages with the same key must arrive in the given order. So if a message fails, Send must not send a later
	// message with the same key. After an error, the relay retries all of the call's messages later, in smaller
	// batches.
	//
	// ctx is canceled when another relay may take over. It also has a timeout of 10 s (or Lease, if that is longer) per
	// message, counting at most six messages.
	Send func(ctx context.Context, messages []Message) error
	// Batch is the largest number of messages in one call of Send. The default is 100, and the limit is 10,000. The
	// first calls, and calls to a slow broker, get fewer messages.
	Batch int
	// Attempts is how often a message may fail before it is set aside. A failure counts only if the broker has accepted
	// another message since the previous failure. The default is 50, which takes about 20 minutes.
	Attempts int
	// Poll is the interval for polling an empty outbox. Default 200 ms.
	Poll time.Duration
	// Lease is how long a relay may send without renewing its lease. If the relay dies, messages wait about this long
	// for another relay to take over. The relay renews the lease while Send runs. The default is 10 s. All relays of
	// one outbox must use the same value.
	Lease time.Duration
	// Logger logs failures. Nil means slog.Default.
	Logger *slog.Logger
}

func (c *RelayConfig) setDefaults() error {
	if c.Send == nil {
		return errors.New("outbox: RelayConfig.Send is missing")
	}
	if c.Batch < 0 || c.Attempts < 0 || c.Poll < 0 || c.Lease < 0 {
		return errors.New("outbox: a number in RelayConfig is negative: leave it out for the default")
	}
	if c.Batch == 0 {
		c.Batch = 100
	}
	c.Batch = min(c.Batch, 10_000)
	if c.Attempts == 0 {
		c.Attempts = 50
	}
	if c.Poll == 0 {
		c.Poll = 200 * time.Millisecond
	}
	if c.Lease == 0 {
		c.Lease = 10 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return nil
}

// Relay sends the committed messages of an Outbox to a broker. Any number of processes may run a relay for the same
// outbox. One relay sends, and another takes over when it stops or dies.
type Relay struct {
	outbox *Outbox
	cfg    RelayConfig
	now    func() time.Time
	lease  lease
	// log summarizes repeated failures instead of logging each of them. It tracks
	// each message, the rounds (iterations of the main loop) and the table of
	// delayed messages separately.
	log *backlog.Failures

	queue    queue          // a snapshot of the waiting messages
	failures failureTracker // failed calls of Send, by message and topic
	delayed  delayedScan    // the position in the table of delayed messages
	// batchSize is the largest number of messages for the next call of Send. It drops to 1 after a batch has failed,
	// and then at most doubles with each success. minSnapshotRows is the minimum row limit of a snapshot.
	batchSize, minSnapshotRows int
	// pendingDeletes holds the rows of messages that were sent but have not been deleted yet.
	pendingDeletes []rowID

	// A relay stops in up to three stages. First, closing cancels database reads and prevents further calls of Send.
	// Next, canceling cancels the context of the running call of Send. Finally, abort also cancels database writes.
	closing, canceling event
	abort              context.CancelFunc
	sending            chan struct{} // a semaphore that is held while Send runs
	stopped            chan struct{}
	stopErr            error // set before stopped is closed
}

// StartRelay starts a relay that sends the messages of o in the background. Stop it with Close or Shutdown.
func StartRelay(o *Outbox, cfg RelayConfig) (*Relay, error) {
	r, err := newRelay(o, cfg, time.Now)
	if err != nil {
		return nil, err
	}
	ctx, abort := context.WithCancel(withoutGlobalTx(context.Background()))
	r.abort = abort
	callfault.Relays.Add(1) // This matters only in tests.
	go func() {
		defer callfault.Relays.Add(-1)
		r.run(ctx)
	}()
	return r, nil
}

func newRelay(o *Outbox, cfg RelayConfig, now func() time.Time) (*Relay, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	return &Relay{
		outbox:          o,
		cfg:             cfg,
		now:             now,
		lease:           lease{relayID: rand.Text(), duration: cfg.Lease},
		log:             backlog.NewFailureLog(backlog.Outbox, cfg.Logger),
		failures:        failureTracker{messages: map[int64]*failureStreak{}, topics: map[string]*topicFailures{}},
		batchSize:       min(firstBatchSize, cfg.Batch),
		minSnapshotRows: 10 * cfg.Batch,
		closing:         newEvent(),
		canceling:       newEvent(),
		sending:         make(chan struct{}, 1),
		stopped:         make(chan struct{}),
	}, nil
}

const (
	// closeTimeout is how long Close waits for the database.
	closeTimeout = 5 * time.Second
	// abortTimeout is how long an aborted relay has to release its lease.
	abortTimeout = time.Second
)

// Close stops the relay and releases its lease, so that another relay can take over.
//
// It waits for a running call of Send, and cancels that call's context after 10 s (or Lease, if that is longer). It
// then waits at most 6 s for the database. Use Shutdown to choose the time limit, or if Send may ignore its context.
func (r *Relay) Close() {
	r.closing.fire()
	cancelTimer := time.AfterFunc(r.sendTimeout(), r.canceling.fire)
	defer cancelTimer.Stop()

	// Acquiring the semaphore waits for a running call of Send.
	r.sending <- struct{}{}
	<-r.sending

	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = r.Shutdown(ctx) // run logs any failure
}

// Shutdown stops the relay and releases its lease, so that another relay can take over.
//
// It waits for a running call of Send until ctx ends. Then it cancels the call, and returns within a second. The lease
// is released only after Send has returned. If Shutdown returns an error, messages may be sent again, and the next
// relay may have to wait until the lease expires.
func (r *Relay) Shutdown(ctx context.Context) error {
	r.closing.fire()
	select {
	case <-r.stopped:
		return r.stopErr
	case <-ctx.Done():
	}
	r.canceling.fire()
	r.abort()
	select {
	case <-r.stopped:
	case <-time.After(abortTimeout): // Send or the driver ignores its context
	}
	return fmt.Errorf("outbox: stop the relay: %w", ctx.Err())
}

// withoutGlobalTx returns a context for the outbox's internal statements. They run outside any global transaction of the
// application, and ignore global row locks.
func withoutGlobalTx(ctx context.Context) context.Context {
	return sqlctx.WithGlobalLocks(xid.NewContext(ctx, ""), false /* respect */)
}

// run is the relay's main loop. It repeats round until the relay is closed, with a backoff after database errors.
func (r *Relay) run(ctx context.Context) {
	defer close(r.stopped)
	consecutiveErrors := 0
	for !r.closing.fired() {
		wait, err := r.round(ctx)
		r.logOutcome(ctx, "round", "the relay of the outbox cannot work; it tries again", err)
		if err != nil && !r.closing.fired() {
			consecutiveErrors++
			wait = backoffAfter(consecutiveErrors)
		} else {
			consecutiveErrors = 0
		}
		select {
		case <-r.closing.done:
		case <-time.After(wait):
		}
	}
	if err := r.handOver(ctx); err != nil {
		r.stopErr = fmt.Errorf("outbox: stop the relay: %w", err)
		r.cfg.Logger.Warn("the outbox relay did not stop cleanly; messages may be late or repeated", "error", err)
	}
}

// logOutcome reports the result of a recurring task to the failure log. An error starts or continues the task's series
// of failures, and nil ends the series.
func (r *Relay) logOutcome(ctx context.Context, task, text string, err error, args ...any) {
	switch {
	case r.closing.fired(): // errors are expected, because closing cancels statements
	case err == nil:
		r.log.Done(ctx, r.outbox.name, task)
	default:
		r.log.Failed(ctx, r.outbox.name, task, text, append(args, "database", r.outbox.name, "error", err)...)
	}
}

// endFailureLog ends the series of failures of a message in the failure log.
func (r *Relay) endFailureLog(ctx context.Context, id int64) {
	r.log.Done(ctx, r.outbox.name, strconv.FormatInt(id, 10))
}

// handOver prepares for the next relay when this relay stops. It deletes the messages that were sent, and releases the
// lease. It attempts both even if ctx has ended.
func (r *Relay) handOver(ctx context.Context) error {
	err := r.deleteSent(ctx)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if err != nil { // try once more, but briefly, to leave time for releasing the lease
		retryCtx, cancel := context.WithTimeout(ctx, abortTimeout/2)
		defer cancel()
		err = r.deleteSent(retryCtx)
	}
	return errors.Join(err, r.lease.release(ctx, r.outbox))
}
