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
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ErrRefused means that the broker will never accept a message, for example because it is too large. If the error
// of Send wraps it, the message is set aside at once.
var ErrRefused = errors.New("the broker refuses the message")

// RelayConfig says how messages are sent.
type RelayConfig struct {
	// Send hands messages to the broker and returns when it has stored them durably. Those with the same key must
	// arrive in their order: after one that fails, Send must not send another with its key. After an error all are
	// retried, later and fewer at a time. ctx ends when another relay may take over, and at the latest after 10 s (or
	// Lease, if that is longer) for each of the first six messages. Calls do not overlap. Required.
	Send func(ctx context.Context, messages []Message) error
	// Batch is the most messages of one call of Send, 10,000 at most. Default 100. The first calls,
	// and those to a slow broker, get fewer.
	Batch int
	// Attempts is how often a message may fail, while the broker takes others in between,
	// until it is set aside. Default 50, which takes about 20 minutes.
	Attempts int
	// Poll is the interval for polling an empty outbox. Default 200 ms.
	Poll time.Duration
	// Lease is how long a relay may send without renewing its lease, and so about how long the messages wait if it
	// dies. The relay renews it while Send runs. Default 10 s; relays of one outbox need the same.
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

// Relay sends what an Outbox has. Any number of processes may run one for the same outbox:
// one of them sends, the others take over when it stops or dies.
type Relay struct {
	out   *Outbox
	cfg   RelayConfig
	now   func() time.Time
	lease lease
	// log summarizes lasting failures: of each message, of the rounds, and of the delayed table.
	log *backlog.Failures

	queue   queue
	failed  failures
	delayed delayedScan
	// batchSize is how many messages the next call of Send may get: one after a batch has failed, then more and more.
	// page is the smallest limit of a snapshot.
	batchSize, page int
	// sent are messages that were sent and not deleted yet.
	sent []rowID

	// A relay stops in up to three stages: closing ends reads and prevents further calls of Send,
	// canceling ends the context of the current call, and abort ends writes, too.
	closing, canceling event
	abort              context.CancelFunc
	sending            chan struct{} // full during Send
	stopped            chan struct{}
	stopErr            error // set before stopped is closed
}

// StartRelay starts to send the messages of o. Close or Shutdown ends it.
func StartRelay(o *Outbox, cfg RelayConfig) (*Relay, error) {
	r, err := newRelay(o, cfg, time.Now)
	if err != nil {
		return nil, err
	}
	ctx, abort := context.WithCancel(outside(context.Background()))
	r.abort = abort
	go r.run(ctx)
	return r, nil
}

func newRelay(o *Outbox, cfg RelayConfig, now func() time.Time) (*Relay, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	r := &Relay{out: o, cfg: cfg, now: now, lease: lease{me: rand.Text(), duration: cfg.Lease},
		failed:    failures{messages: map[int64]*failure{}, topics: map[string]*topicFailures{}},
		batchSize: min(firstBatchSize, cfg.Batch), page: 10 * cfg.Batch, sending: make(chan struct{}, 1), stopped: make(chan struct{})}
	r.log = backlog.NewFailureLog(backlog.Outbox, cfg.Logger)
	r.closing, r.canceling = newEvent(), newEvent()
	return r, nil
}

const (
	// closeWait is how long Close waits for the database.
	closeWait = 5 * time.Second
	// abortWait is how long an aborted relay has to release its lease.
	abortWait = time.Second
)

// Close stops the relay and lets another one go on. It waits for a call of Send that is under way, whose context it
// cancels after 10 s (or Lease, if that is longer), and then at most 6 s for the database. To set the limit, or if
// Send may ignore its context, use Shutdown.
func (r *Relay) Close() {
	r.closing.fire()
	defer time.AfterFunc(r.sendWait(), r.canceling.fire).Stop()
	r.sending <- struct{}{}
	<-r.sending
	ctx, cancel := context.WithTimeout(context.Background(), closeWait)
	defer cancel()
	_ = r.Shutdown(ctx) // run logs what it could not do
}

// Shutdown stops the relay and lets another one go on. It waits for a call of Send that is under way until ctx ends;
// then it cancels the call and returns within a second. The lease is released only once Send has returned. After an
// error, messages may be sent again, and the next relay may have to wait until the lease expires.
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
	case <-time.After(abortWait): // Send or the driver ignores its context
	}
	return fmt.Errorf("outbox: stop the relay: %w", ctx.Err())
}

// outside is a context for the outbox's own statements, which belong to no transaction of
// the application.
func outside(ctx context.Context) context.Context {
	return sqlctx.WithGlobalLocks(xid.NewContext(ctx, ""), false)
}

func (r *Relay) run(ctx context.Context) {
	defer close(r.stopped)
	for troubles := 0; !r.closing.fired(); {
		wait, err := r.round(ctx)
		r.logOutcome(ctx, "round", "the relay of the outbox cannot work; it tries again", err)
		if err != nil && !r.closing.fired() {
			troubles++
			wait = pause(troubles)
		} else {
			troubles = 0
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

// logOutcome logs the failure of a recurring task in summary, or its end if err is nil.
func (r *Relay) logOutcome(ctx context.Context, task, text string, err error, args ...any) {
	switch {
	case r.closing.fired(): // closing cancels statements
	case err == nil:
		r.log.Done(ctx, r.out.name, task)
	default:
		r.log.Failed(ctx, r.out.name, task, text, append(args, "database", r.out.name, "error", err)...)
	}
}

// forgetFailure ends the failure of a message in the log.
func (r *Relay) forgetFailure(ctx context.Context, id int64) {
	r.log.Done(ctx, r.out.name, strconv.FormatInt(id, 10))
}

// handOver deletes what was sent and releases the lease. It tries both even if ctx has ended.
func (r *Relay) handOver(ctx context.Context) error {
	err := r.deleteSent(ctx)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeWait)
	defer cancel()
	if err != nil {
		briefly, cancel := context.WithTimeout(ctx, abortWait/2)
		defer cancel()
		err = r.deleteSent(briefly)
	}
	return errors.Join(err, r.lease.release(ctx, r.out))
}
