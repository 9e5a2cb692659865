package remoting

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// pollInterval is how often a reader polls while its long poll is suspended. It limits the delay of a message that
// arrives just as the broker suspends the pull. The broker itself would notice that message only when the next one
// arrives, or after up to five seconds.
const pollInterval = 500 * time.Millisecond

// Placeholder is the body of the message that a receiver sends to create a missing topic. Receivers should ignore this
// message.
const Placeholder = "create topic"

// Subscription selects the messages that Follow or Share receives, and holds the callback for them.
type Subscription struct {
	// Group is the name of the consumer group.
	Group string
	// Tags is "*", or tags separated by "||". The broker compares only their hashes.
	Tags string
	// Rewind is how far in the past reading starts. Zero starts at the end of the queue. Share ignores Rewind if the
	// group has a stored offset.
	Rewind time.Duration
	// Deliver is called with the broker's address and a batch of messages in RocketMQ's encoding. It may block until
	// ctx ends. The messages count as consumed whether or not Deliver has processed them.
	Deliver func(ctx context.Context, broker string, messages []byte)
}

// Follow receives messages from the first queue of each broker until ctx ends. Unlike Share, it does not join the
// consumer group and stores no offset. So any number of processes can use the same group name, and they leave no state
// on the broker.
func (t *Topic) Follow(ctx context.Context, s Subscription) {
	t.eachBroker(ctx, func(ctx context.Context, b Broker) {
		t.read(ctx, &reader{queue: queue{t.client, b, t.name, 0}, Subscription: s})
	})
}

// eachBroker runs work in one goroutine for each of the topic's brokers, until ctx ends. It starts and stops goroutines
// as brokers enter and leave the route.
func (t *Topic) eachBroker(ctx context.Context, work func(context.Context, Broker)) {
	running := workers[Broker]{}
	defer running.stopAll(ctx)
	for {
		brokers, _ := t.Brokers(ctx) // The route lookup logs its own failures.
		running.reconcile(ctx, brokers, func(ctx context.Context, b Broker) {
			t.log.Info("receiving from RocketMQ", "broker", b.Address, "topic", t.name)
			work(ctx, b)
		})
		if sleep.For(ctx, retryInterval) != nil {
			return
		}
	}
}

// workers manages one goroutine for each key. The value is a function that stops the goroutine and waits for it to
// exit.
type workers[K comparable] map[K]func()

// reconcile starts and stops goroutines so that one runs for each of keys.
func (w workers[K]) reconcile(ctx context.Context, keys []K, work func(context.Context, K)) {
	for key, stop := range w {
		if !slices.Contains(keys, key) {
			stop()
			delete(w, key)
		}
	}
	for _, key := range keys {
		if w[key] != nil {
			continue
		}
		workCtx, cancel := context.WithCancel(ctx)
		done := make(chan struct{})
		w[key] = func() {
			cancel()
			<-done
		}
		go func() {
			defer close(done)
			work(workCtx, key)
		}()
	}
}

// stopAll stops all goroutines, and waits for them to exit.
func (w workers[K]) stopAll(ctx context.Context) { w.reconcile(ctx, nil, nil) }

// reader pulls messages from one queue, and tracks its position in that queue.
type reader struct {
	queue
	Subscription
	// shared is true if the broker stores the offset for the consumer group, as in Share.
	shared bool
	// started is true once the initial offset has been found.
	started bool
	// offset is the position of the next message to pull.
	offset int64
}

// read delivers the messages of r's queue until ctx ends. After an error it waits briefly and tries again.
func (t *Topic) read(ctx context.Context, r *reader) {
	for {
		t.warn(ctx, r.readUntilError(ctx))
		if sleep.For(ctx, retryInterval) != nil {
			return
		}
	}
}

// readUntilError finds the reader's offset, and then delivers messages until a request fails or ctx ends.
func (r *reader) readUntilError(ctx context.Context) error {
	if err := r.seek(ctx); err != nil {
		return err
	}
	for ctx.Err() == nil {
		if err := r.pullAndDeliver(ctx); err != nil {
			return err
		}
	}
	return nil
}

// seek sets the reader's initial offset. When it is called again after an error, it keeps the offset, unless the broker
// has lost the end of the queue. In that case it moves back to the queue's new end.
func (r *reader) seek(ctx context.Context) error {
	response, err := r.queryOffset(ctx)
	if err != nil {
		return err
	}
	offset, err := strconv.ParseInt(response.ExtFields["offset"], 10, 64)
	if err != nil {
		return err
	}
	if !r.started || offset < r.offset {
		r.started = true
		r.offset = max(offset, 0)
	}
	return nil
}

// queryOffset asks the broker for an offset. A new reader prefers the group's stored offset, and then the offset at the
// time given by Rewind. In all other cases, it asks for the end of the queue.
func (r *reader) queryOffset(ctx context.Context) (*Command, error) {
	if !r.started && r.shared {
		header := fields{"consumerGroup": r.Group, "setZeroIfNotFound": "false"}
		response, err := r.call(ctx, codeGroupOffset, header, nil, codeNoOffset)
		if err != nil {
			return nil, err
		}
		if response.Code == codeSuccess {
			return response, nil
		}
	}
	if !r.started && r.Rewind > 0 {
		return r.call(ctx, codeOffsetAtTime, fields{"timestamp": fmt.Sprint(time.Now().Add(-r.Rewind).UnixMilli())}, nil)
	}
	return r.call(ctx, codeMaxOffset, fields{}, nil)
}

// pullAndDeliver pulls one batch of messages, delivers it, and advances the offset.
func (r *reader) pullAndDeliver(ctx context.Context) error {
	response, err := r.longPoll(ctx)
	if err != nil {
		return err
	}
	if response.Code == codeNoTopic {
		// Sending a first message creates the topic, if the broker allows that. The receiver has to do this, because
		// Java clients cannot send requests to a topic that does not exist.
		r.offset = 0
		err := r.send(ctx, codeSend, Message{Body: []byte(Placeholder)})
		_ = sleep.For(ctx, retryInterval) // The caller notices if ctx has ended.
		return err
	}

	nextOffset, err := strconv.ParseInt(response.ExtFields["nextBeginOffset"], 10, 64)
	if err != nil {
		return err
	}
	if nextOffset < r.offset {
		// The broker may be pointing to the beginning of the queue. Return an error instead of following it, so that
		// seek finds the new end.
		return fmt.Errorf("broker %s has lost the end of queue %d", r.broker.Address, r.id)
	}
	r.offset = nextOffset
	if response.Code == codeSuccess {
		r.Deliver(ctx, r.broker.Address, response.Body)
	}
	return nil
}

// Bits of a pull request's sysFlag field.
const (
	pullCommit   = 1 << iota // The broker stores commitOffset as the group's offset.
	pullSuspend              // The broker holds the request until it has messages.
	pullWithTags             // The request carries the tags to filter by.
)

// longPoll makes a pull that the broker suspends until it has messages, and returns the response. While it waits, it
// also makes an ordinary pull every pollInterval.
func (r *reader) longPoll(ctx context.Context) (*Command, error) {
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

	var response *Command
	done := make(chan error, 1)
	go func() {
		var err error
		response, err = pull(pullSuspend)
		done <- err
	}()
	for {
		select {
		case err := <-done:
			return response, err
		case <-time.After(pollInterval):
			polled, err := pull(0)
			if err != nil {
				return nil, err
			}
			if polled.Code != codeNoMessage {
				return polled, nil
			}
		}
	}
}
