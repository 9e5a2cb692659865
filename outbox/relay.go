package outbox

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ErrRefused: wrap it in the error of Send if the broker will never take the message, because
// it is too large, for example. A message is then set aside at once.
var ErrRefused = errors.New("the broker refuses the message")

// RelayConfig says how messages are sent.
type RelayConfig struct {
	// Send hands messages to the broker and returns when it has them for good. Those with
	// the same key must arrive in their order: after one that fails, Send must not send
	// another with its key. After an error all are repeated, later and fewer at a time.
	// ctx ends when another relay may take over. Required.
	Send func(ctx context.Context, messages []Message) error
	// Batch is the most messages of one call of Send, 10,000 at most. Default 100.
	Batch int
	// Attempts is how often a message may fail, while the broker takes others in between,
	// until it is set aside. Default 50, which takes about 20 minutes.
	Attempts int
	// Poll is the pause between two looks at an empty outbox. Default 200 ms.
	Poll time.Duration
	// Lease is how long a relay may send until it has to show that it lives, and so about
	// how long the messages wait if it dies. A call of Send has half of it, less the time to read the messages.
	// Default 10 s; relays of one outbox need the same.
	Lease time.Duration
	// Logger hears of failures. Nil means slog.Default.
	Logger *slog.Logger
}

func (c *RelayConfig) complete() error {
	if c.Send == nil {
		return errors.New("outbox: RelayConfig.Send is missing")
	}
	if c.Batch < 0 || c.Attempts < 0 || c.Poll < 0 || c.Lease < 0 {
		return errors.New("outbox: a number in RelayConfig is negative: leave it out for the default")
	}
	if c.Batch == 0 {
		c.Batch = 100
	}
	c.Batch = min(c.Batch, 10_000) // SQLite takes 32,766 parameters, and a DELETE has two for each message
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

	// width is how many messages the next call of Send may get: one after a failure, then
	// more and more. page is how many the relay looks at to find them.
	width, page int
	failed      map[int64]*failure
	// failures counts those of Send in a row, sent the messages that it has sent.
	failures, sent int
	// gone are messages that were sent and not deleted yet.
	gone gone

	closing chan struct{}
	once    sync.Once
	stopped sync.WaitGroup
}

// StartRelay starts to send the messages of o. Close ends it.
func StartRelay(o *Outbox, cfg RelayConfig) (*Relay, error) {
	r, err := newRelay(o, cfg, time.Now)
	if err != nil {
		return nil, err
	}
	r.stopped.Go(r.run)
	return r, nil
}

func newRelay(o *Outbox, cfg RelayConfig, now func() time.Time) (*Relay, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	return &Relay{out: o, cfg: cfg, now: now, lease: lease{me: rand.Text(), length: cfg.Lease}, width: cfg.Batch, page: cfg.Batch,
		failed: map[int64]*failure{}, closing: make(chan struct{})}, nil
}

// Close waits for a call of Send that is under way, and lets another relay go on.
func (r *Relay) Close() {
	r.once.Do(func() { close(r.closing) })
	r.stopped.Wait()
}

// outside is a context for the outbox's own statements, which belong to no transaction of
// the application.
func outside(ctx context.Context) context.Context {
	return at.WithoutGlobalLocks(xid.NewContext(ctx, ""))
}

// databaseWait bounds the statements of one round, but for the time that Send takes.
const databaseWait = time.Minute

func (r *Relay) run() {
	ctx := outside(context.Background())
	troubles := 0
	for {
		wait, err := r.round(ctx)
		if err != nil {
			troubles++
			wait = pause(troubles)
			if troubles == 1 {
				r.cfg.Logger.Warn("the relay of the outbox cannot work; it tries again", "error", err)
			}
		} else {
			troubles = 0
		}
		select {
		case <-r.closing:
			ctx, cancel := context.WithTimeout(ctx, databaseWait)
			defer cancel()
			if err := errors.Join(r.forget(ctx), r.lease.release(ctx, r.out)); err != nil {
				r.cfg.Logger.Warn("the outbox relay stopped without releasing its lease", "error", err)
			}
			return
		case <-time.After(wait):
		}
	}
}

// round makes one call of Send, if there is anything to send and this relay may. The error
// is the database's; wait is the time until the next round.
func (r *Relay) round(ctx context.Context) (wait time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, databaseWait+r.cfg.Lease)
	defer cancel()
	if held, err := r.lease.hold(ctx, r.out, r.now); err != nil || !held {
		return r.cfg.Lease / 4, err
	}
	if err := r.forget(ctx); err != nil {
		return 0, err
	}
	messages, ids, err := r.next(ctx)
	if err != nil || len(messages) == 0 {
		return r.cfg.Poll, err
	}
	sent := goneOf(messages, ids) // Send may change its messages
	// The clocks of contexts run on by themselves, so what is left is what counts.
	sending, stop := context.WithTimeout(ctx, r.lease.until.Sub(r.now()))
	defer stop()
	if err := r.send(sending, messages); err != nil {
		r.width = 1
		wait = r.pauseAfter(ids[0], err)
		return wait, r.blame(ctx, messages, ids, err)
	}
	if r.failures > 0 { // it has looked far for a message that had not failed
		r.page = r.cfg.Batch
	}
	r.failures, r.sent = 0, r.sent+len(messages)
	r.width = min(2*r.width, r.cfg.Batch)
	for _, id := range ids {
		delete(r.failed, id)
	}
	r.gone = sent
	return 0, r.forget(ctx)
}

// pauseAfter counts a failure of Send that began with the message id, and returns how long all messages wait.
func (r *Relay) pauseAfter(id int64, err error) time.Duration {
	if errors.Is(err, ErrRefused) { // the broker is there
		return 0
	}
	r.failures++
	if r.failed[id] == nil { // the next message may be one that the broker takes
		return min(pause(r.failures), time.Second)
	}
	return pause(r.failures)
}

// send turns a panic of Send into an error: the process does other work, too.
func (r *Relay) send(ctx context.Context, messages []Message) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return r.cfg.Send(ctx, messages)
}

// forget deletes what was sent. Until it succeeds, nothing else is sent: a relay that dies
// with this on its mind leaves it to be repeated.
func (r *Relay) forget(ctx context.Context) error {
	if len(r.gone.ids) == 0 {
		return nil
	}
	list, ids := in(r.gone.ids)
	_, names := in(r.gone.names)
	if _, err := r.out.db.ExecContext(ctx, r.out.sql("DELETE FROM qiao_outbox WHERE id IN "+list+" AND message_id IN "+list), append(ids, names...)...); err != nil {
		return fmt.Errorf("delete messages that were sent: %w", err)
	}
	r.gone = gone{}
	return nil
}

// gone are messages with their ids in the table, which are not enough: MySQL 5.7 gives those of deleted rows to new ones
// after a restart.
type gone struct {
	ids   []int64
	names []string
}

func goneOf(messages []Message, ids []int64) gone {
	g := gone{ids: ids}
	for _, m := range messages {
		g.names = append(g.names, m.ID)
	}
	return g
}

// farthest is how many messages the relay looks at before it repeats one that has failed. Reading a whole backlog could outlast the lease.
const farthest = 10_000

// next reads the messages for one call of Send.
func (r *Relay) next(ctx context.Context) (messages []Message, ids []int64, err error) {
	for {
		entries, err := r.out.look(ctx, r.page)
		if err != nil || len(entries) == 0 {
			return nil, nil, err
		}
		open, err := r.out.open(ctx, entries)
		if err != nil {
			return nil, nil, err
		}
		ids, due := choose(entries, open, r.failed, r.now(), r.width)
		full := len(entries) == r.page
		// After a failure others have their turn, also those beyond the page.
		if due != 0 && (r.failures == 0 || len(ids) == 0 && (!full || r.page >= farthest)) {
			ids = []int64{due}
		}
		if !full {
			r.page = r.cfg.Batch
			r.discardOld(entries)
		}
		if len(ids) > 0 {
			messages, ids, err := r.out.read(ctx, ids, writersOf(entries, ids))
			if errors.Is(err, errUnreadable) {
				if err = r.blame(ctx, messages, ids, err); err == nil {
					continue // with the others
				}
			}
			return messages, ids, err
		}
		if !full {
			return nil, nil, nil
		}
		r.page *= 4 // all of these are held up
	}
}

// writersOf returns the global transactions of the entries with these ids. Both are in order.
func writersOf(entries []entry, ids []int64) (xids []string) {
	for _, e := range entries {
		if len(ids) > 0 && e.id == ids[0] {
			xids, ids = append(xids, e.xid), ids[1:]
		}
	}
	return xids
}

// discardOld forgets the failures of messages that are not there.
func (r *Relay) discardOld(entries []entry) {
	if len(r.failed) == 0 {
		return
	}
	there := map[int64]bool{}
	for _, e := range entries {
		there[e.id] = true
	}
	maps.DeleteFunc(r.failed, func(id int64, _ *failure) bool { return !there[id] })
}

// blame notes the failure of a message. When several have failed together nobody knows
// whose fault it was, and they are sent one by one.
func (r *Relay) blame(ctx context.Context, messages []Message, ids []int64, cause error) error {
	if len(messages) > 1 {
		r.cfg.Logger.Debug("messages of the outbox were not sent and go one by one", "messages", len(messages), "error", cause)
		return nil
	}
	m, id := messages[0], ids[0]
	f := r.failed[id]
	if f == nil {
		f = &failure{sent: r.sent}
		r.failed[id] = f
	}
	f.times++
	f.until = r.now().Add(pause(f.times))
	counts := r.sent > f.sent
	f.sent = r.sent
	hopeless := errors.Is(cause, ErrRefused) || errors.Is(cause, errUnreadable)
	if f.times > 1 && !counts && !hopeless {
		return nil // the broker may be away
	}
	aside, err := r.out.note(ctx, id, counts, hopeless, r.cfg.Attempts, cause)
	if err != nil {
		return err
	}
	level, text := slog.LevelWarn, "a message of the outbox was not sent; the relay tries again"
	if aside {
		level, text = slog.LevelError, "a message of the outbox is set aside: somebody has to look at it"
	}
	r.cfg.Logger.Log(ctx, level, text, "message", m.ID, "topic", m.Topic, "key", m.Key, "xid", m.XID, "error", cause)
	return nil
}

// look returns the oldest messages that are not set aside, without their bodies. One
// statement, and so one moment: a message that is not in it cannot come before one that is.
func (o *Outbox) look(ctx context.Context, limit int) (entries []entry, err error) {
	rows, err := o.db.QueryContext(ctx, o.sql("SELECT id, ordering_key, xid, LENGTH(body) FROM qiao_outbox WHERE set_aside = 0 ORDER BY id LIMIT ?"), limit)
	if err != nil {
		return nil, fmt.Errorf("look for messages: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var e entry
		if err := rows.Scan(&e.id, &e.key, &e.xid, &e.size); err != nil {
			return nil, fmt.Errorf("look for messages: %w", err)
		}
		entries = append(entries, e)
	}
	return entries, rows.Err()
}

// open returns the global transactions of the messages that have undo records left.
func (o *Outbox) open(ctx context.Context, entries []entry) (map[string]bool, error) {
	writers := map[string]bool{}
	for _, e := range entries {
		if e.xid != "" {
			writers[e.xid] = true
		}
	}
	open := map[string]bool{}
	for some := range slices.Chunk(slices.Sorted(maps.Keys(writers)), 500) {
		list, args := in(some)
		rows, err := o.db.QueryContext(ctx, o.sql("SELECT DISTINCT xid FROM undo_log WHERE xid IN "+list), args...)
		if err != nil {
			return nil, fmt.Errorf("look for transactions that have not ended: %w", err)
		}
		for rows.Next() {
			var x string
			if err := rows.Scan(&x); err != nil {
				return nil, errors.Join(err, rows.Close())
			}
			open[x] = true
		}
		if err := rows.Err(); err != nil {
			return nil, fmt.Errorf("look for transactions that have not ended: %w", err)
		}
	}
	return open, nil
}

// read returns the messages that are still there: a rollback has taken back the others
// since they were chosen, or they were sent, and a proxy had a replica choose that does not know it
// yet. Nor may the replica have had the undo records of their writers. So it returns none if there is
// one where the messages are. With errUnreadable it returns the one message that is.
func (o *Outbox) read(ctx context.Context, ids []int64, writers []string) (messages []Message, found []int64, err error) {
	list, args := in(ids)
	ended, xids := in(writers)
	rows, err := o.db.QueryContext(ctx, o.sql("SELECT id, "+columns+" FROM qiao_outbox WHERE id IN "+list+
		" AND NOT EXISTS (SELECT 1 FROM undo_log WHERE xid IN "+ended+") ORDER BY id"+o.locking), append(args, xids...)...)
	if err != nil {
		return nil, nil, fmt.Errorf("read messages: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var id int64
		var m Message
		if err := m.scan(rows.Scan, &id); err != nil {
			return []Message{m}, []int64{id}, fmt.Errorf("read messages: %w", err)
		}
		messages, found = append(messages, m), append(found, id)
	}
	return messages, found, rows.Err()
}

// errUnreadable: a service without Qiao's SDK has written what is no message.
var errUnreadable = errors.New("the message cannot be read")

// columns are those of a Message.
const columns = "message_id, xid, topic, ordering_key, headers, body, created"

// scan reads columns, with others before them.
func (m *Message) scan(scan func(...any) error, before ...any) error {
	var headers string
	var created int64
	if err := scan(append(before, &m.ID, &m.XID, &m.Topic, &m.Key, &headers, &m.Body, &created)...); err != nil {
		return err
	}
	m.Created = time.UnixMilli(created)
	if headers == "" || headers == "{}" {
		return nil
	}
	if err := json.Unmarshal([]byte(headers), &m.Headers); err != nil {
		return fmt.Errorf("%w: the headers of %q are no JSON object of texts: %w", errUnreadable, m.ID, err)
	}
	return nil
}
