package remoting

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// pollInterval bounds the delay of a message that arrives just while the broker suspends a pull. The broker would
// notice it only with the next message, or after up to five seconds.
const pollInterval = 500 * time.Millisecond

// Placeholder is the body of the message with which a receiver creates a missing topic.
const Placeholder = "create topic"

// Subscription says what to receive.
type Subscription struct {
	Group string
	// Tags is "*", or tags separated by "||". The broker compares only their hashes.
	Tags string
	// Rewind is how far in the past reading starts, unless the group has an offset. Zero is the queue's end.
	Rewind time.Duration
	// Deliver takes messages in RocketMQ's encoding. It may block until ctx ends; they count as consumed in any case.
	Deliver func(ctx context.Context, broker string, messages []byte)
}

// Follow receives from the first queue of each broker until ctx ends. It joins no group and stores no offset, so any
// number of processes can use one group's name, and leave nothing behind.
func (t *Topic) Follow(ctx context.Context, s Subscription) {
	t.eachBroker(ctx, func(ctx context.Context, b Broker) {
		t.read(ctx, &reader{queue: queue{t.client, b, t.name, 0}, Subscription: s})
	})
}

// eachBroker runs work for each broker while that is in the route.
func (t *Topic) eachBroker(ctx context.Context, work func(context.Context, Broker)) {
	running := workers[Broker]{}
	defer running.set(ctx, nil, nil)
	for ok := true; ok; ok = sleep.For(ctx, retryInterval) == nil {
		brokers, _ := t.Brokers(ctx) // the lookup logs its failures
		running.set(ctx, brokers, func(ctx context.Context, b Broker) {
			t.log.Info("receiving from RocketMQ", "broker", b.Address, "topic", t.name)
			work(ctx, b)
		})
	}
}

// workers holds, for each key, the function that stops its goroutine and waits for it.
type workers[K comparable] map[K]func()

// set starts and stops goroutines so that one runs for each of keys.
func (w workers[K]) set(ctx context.Context, keys []K, work func(context.Context, K)) {
	for key, stop := range w {
		if !slices.Contains(keys, key) {
			stop()
			delete(w, key)
		}
	}
	for _, key := range keys {
		if w[key] == nil {
			ctx, cancel := context.WithCancel(ctx)
			done := make(chan struct{})
			w[key] = func() { cancel(); <-done }
			go func() { defer close(done); work(ctx, key) }()
		}
	}
}

// reader is a position in a queue.
type reader struct {
	queue
	Subscription
	// shared: the broker keeps the offset for the group.
	shared  bool
	started bool
	offset  int64
}

func (t *Topic) read(ctx context.Context, r *reader) {
	for ok := true; ok; ok = sleep.For(ctx, retryInterval) == nil {
		err := r.seek(ctx)
		for err == nil && ctx.Err() == nil {
			err = r.next(ctx)
		}
		t.warn(ctx, err)
	}
}

// seek finds the first offset. After a failure it steps back if the broker has lost the end of the queue.
func (r *reader) seek(ctx context.Context) error {
	answer, err := r.locate(ctx)
	if err != nil {
		return err
	}
	offset, err := strconv.ParseInt(answer.ExtFields["offset"], 10, 64)
	if err == nil && (!r.started || offset < r.offset) {
		r.started, r.offset = true, max(offset, 0)
	}
	return err
}

func (r *reader) locate(ctx context.Context) (*Command, error) {
	if !r.started && r.shared {
		question := fields{"consumerGroup": r.Group, "setZeroIfNotFound": "false"}
		answer, err := r.call(ctx, codeGroupOffset, question, nil, codeNoOffset)
		if err != nil || answer.Code == codeSuccess {
			return answer, err
		}
	}
	if !r.started && r.Rewind > 0 {
		return r.call(ctx, codeOffsetAtTime, fields{"timestamp": fmt.Sprint(time.Now().Add(-r.Rewind).UnixMilli())}, nil)
	}
	return r.call(ctx, codeMaxOffset, fields{}, nil)
}

// next delivers the result of one pull.
func (r *reader) next(ctx context.Context) error {
	answer, err := r.await(ctx)
	if err != nil {
		return err
	}
	if answer.Code == codeNoTopic {
		// The first message creates it, if the broker allows that. Java's requests need it to exist.
		r.offset = 0
		defer sleep.For(ctx, retryInterval)
		return r.send(ctx, codeSend, Message{Body: []byte(Placeholder)})
	}
	next, err := strconv.ParseInt(answer.ExtFields["nextBeginOffset"], 10, 64)
	if err != nil {
		return err
	}
	if next < r.offset { // it may be the queue's beginning
		return fmt.Errorf("broker %s has lost the end of queue %d", r.broker.Address, r.id)
	}
	if r.offset = next; answer.Code == codeSuccess {
		r.Deliver(ctx, r.broker.Address, answer.Body)
	}
	return nil
}

// Flags of a pull.
const (
	pullCommit = 1 << iota
	pullSuspend
	pullWithTags
)

// await makes a pull that the broker suspends until it has messages, and polls meanwhile.
func (r *reader) await(ctx context.Context) (*Command, error) {
	offset := strconv.FormatInt(r.offset, 10)
	pull := func(flags int) (*Command, error) {
		if r.shared {
			flags |= pullCommit
		}
		return r.call(ctx, codePull, fields{
			"consumerGroup": r.Group, "queueOffset": offset, "commitOffset": offset, "maxMsgNums": "32",
			"sysFlag": strconv.Itoa(flags | pullWithTags), "suspendTimeoutMillis": "3000",
			"subscription": r.Tags, "expressionType": "TAG", "subVersion": "0",
		}, nil, codeNoTopic, codeNoMessage, codeNoMatch, codeOffsetMoved)
	}
	var answer *Command
	done := make(chan error, 1)
	go func() {
		var err error
		answer, err = pull(pullSuspend)
		done <- err
	}()
	for {
		select {
		case err := <-done:
			return answer, err
		case <-time.After(pollInterval):
			if polled, err := pull(0); err != nil || polled.Code != codeNoMessage {
				return polled, err
			}
		}
	}
}
