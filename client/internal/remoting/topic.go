package remoting

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// Request codes of RocketMQ's protocol.
const (
	codeSend         = 10
	codePull         = 11
	codeGroupOffset  = 14
	codeCommit       = 15
	codeOffsetAtTime = 29
	codeMaxOffset    = 30
	codeHeartbeat    = 34
	codeMembers      = 38
	codeReply        = 324
)

// Response codes of RocketMQ's protocol.
const (
	codeSuccess      = 0
	codeFlushTimeout = 10
	codeNoReplica    = 11
	codeSlowReplica  = 12
	codeNoTopic      = 17
	codeNoMessage    = 19
	codeNoMatch      = 20
	codeOffsetMoved  = 21
	codeNoOffset     = 22
)

const (
	// templateTopic exists on every broker that creates topics automatically on their first message. Its route is used
	// for a topic that does not exist yet.
	templateTopic = "TBW102"
	// defaultQueues is the number of queues of an automatically created topic. RocketMQ's clients use the same number.
	defaultQueues = 4

	// pullTimeout is long because a broker checks its suspended pulls only every five seconds.
	pullTimeout = 15 * time.Second
	sendTimeout = 3 * time.Second
	// routeInterval is how often a topic's route is refreshed. It is also the timeout of a request to a name server.
	routeInterval = 5 * time.Second
	retryInterval = 250 * time.Millisecond
	// brokerPenalty is how long Send prefers other brokers after a broker has failed.
	brokerPenalty = 30 * time.Second
)

// Topic sends and receives the messages of one topic. It caches the topic's route, which is the list of master brokers
// that host it.
type Topic struct {
	client          *Client
	name            string
	log             *slog.Logger
	firstLookupDone chan struct{} // firstLookupDone is closed after the first route lookup.

	mu       sync.Mutex
	brokers  []Broker
	routeErr error                // routeErr is the result of the last route lookup.
	failedAt map[string]time.Time // failedAt holds the time of each broker's last failed send, keyed by Broker.id.
	warnedAt time.Time
}

// Topic returns a handle for the named topic, and refreshes its route in the background until ctx ends. While no name
// server responds, the last known brokers stay in use.
func (c *Client) Topic(ctx context.Context, name string, log *slog.Logger) *Topic {
	t := &Topic{client: c, name: name, log: log, firstLookupDone: make(chan struct{}), failedAt: map[string]time.Time{}}
	go func() {
		err := t.updateRoute(ctx)
		close(t.firstLookupDone)
		for {
			interval := routeInterval
			if err != nil {
				t.warn(ctx, err)
				interval = time.Second
			}
			if sleep.For(ctx, interval) != nil {
				return
			}
			err = t.updateRoute(ctx)
		}
	}()
	return t
}

// updateRoute looks up the topic's brokers, and caches them. If the lookup fails, the cached brokers stay in use.
func (t *Topic) updateRoute(ctx context.Context) error {
	brokers, err := t.lookUp(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.routeErr = err
	if err == nil {
		t.brokers = brokers
	}
	return err
}

// lookUp asks the name servers for the topic's brokers. If it finds none, it returns the brokers that can create the
// topic automatically.
func (t *Topic) lookUp(ctx context.Context) (brokers []Broker, err error) {
	for _, name := range []string{t.name, templateTopic} {
		for masters, routeErr := range t.client.Routes(ctx, name) {
			for _, b := range masters {
				if name == templateTopic {
					b.readQueues = min(b.readQueues, defaultQueues)
					b.writeQueues = min(b.writeQueues, defaultQueues)
				}
				brokers = append(brokers, b)
			}
			if len(brokers) > 0 {
				return brokers, nil
			}
			err = cmp.Or(err, routeErr) // Keep the first error.
		}
	}
	return nil, fmt.Errorf("no route to the topic %s (check the name servers, and create it): %w",
		t.name, cmp.Or(err, errors.New("no master is known")))
}

// Brokers returns the topic's masters. It waits for the first lookup.
func (t *Topic) Brokers(ctx context.Context) ([]Broker, error) {
	select {
	case <-t.firstLookupDone:
	case <-ctx.Done():
		return nil, fmt.Errorf("the name servers %v have not answered: %w", t.client.NameServers, ctx.Err())
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.brokers) == 0 {
		return nil, t.routeErr
	}
	return slices.Clone(t.brokers), nil
}

// Message is a message to send.
type Message struct {
	// Properties are in RocketMQ's encoding.
	Properties string
	Body       []byte
	// AnyQueue sends the message to a random queue instead of the broker's first queue. Set it only if the receivers
	// use Share, because Follow reads only the first queue of each broker.
	AnyQueue bool
}

// Send sends m to one of the topic's writable brokers, and does not retry. The message may have been stored even if
// Send returns an error.
func (t *Topic) Send(ctx context.Context, m Message) error {
	brokers, err := t.Brokers(ctx)
	if err != nil {
		return err
	}
	brokers = slices.DeleteFunc(brokers, func(b Broker) bool { return b.writeQueues < 1 })
	if len(brokers) == 0 {
		return fmt.Errorf("the topic %s is read-only: change its permission", t.name)
	}
	b := t.chooseBroker(brokers)
	q := queue{t.client, b, t.name, 0}
	if m.AnyQueue {
		q.id = rand.N(b.writeQueues)
	}
	err = q.send(ctx, codeSend, m)
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		t.warn(ctx, err)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.failedAt[b.id()] = time.Now()
	}
	return err
}

// chooseBroker returns a random broker that has not failed within brokerPenalty. If all have failed, it returns the broker whose
// failure is oldest.
func (t *Topic) chooseBroker(brokers []Broker) Broker {
	rand.Shuffle(len(brokers), func(i, j int) { brokers[i], brokers[j] = brokers[j], brokers[i] })
	t.mu.Lock()
	defer t.mu.Unlock()
	// The cap makes all brokers without a recent failure equal, so that the shuffle decides between them.
	healthyFor := func(b Broker) time.Duration { return min(time.Since(t.failedAt[b.id()]), brokerPenalty) }
	return slices.MaxFunc(brokers, func(a, b Broker) int { return cmp.Compare(healthyFor(a), healthyFor(b)) })
}

// Reply responds to a request that was sent with the request-reply API of RocketMQ's own clients. The broker at address
// pushes m to the requester over the requester's connection.
func (c *Client) Reply(ctx context.Context, address, topic string, m Message) error {
	return queue{c, Broker{Address: address}, topic, 0}.send(ctx, codeReply, m)
}

// warn logs a failure that will be retried. It logs at most once in ten seconds, and not after ctx has ended.
func (t *Topic) warn(ctx context.Context, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if ctx.Err() == nil && time.Since(t.warnedAt) > 10*time.Second {
		t.log.Warn("a request to RocketMQ failed; retrying", "topic", t.name, "error", err)
		t.warnedAt = time.Now()
	}
}

// queue is one queue of a topic at one broker.
type queue struct {
	client *Client
	broker Broker
	topic  string
	id     int
}

// fields holds the header fields of a request.
type fields = map[string]string

// send stores m in the queue. code is codeSend or codeReply.
func (q queue) send(ctx context.Context, code int, m Message) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	header := fields{
		"producerGroup": q.topic, "defaultTopic": templateTopic, "defaultTopicQueueNums": strconv.Itoa(defaultQueues),
		"sysFlag": "0", "flag": "0", "bornTimestamp": fmt.Sprint(time.Now().UnixMilli()), "properties": m.Properties,
	}
	// With these three response codes, the master has still stored the message.
	_, err := q.call(ctx, code, header, m.Body, codeFlushTimeout, codeNoReplica, codeSlowReplica)
	return err
}

// call sends a request about the queue to its broker. It returns an error unless the response code is codeSuccess or
// one of accepted.
func (q queue) call(ctx context.Context, code int, header fields, body []byte, accepted ...int) (*Command, error) {
	header["topic"] = q.topic
	header["queueId"] = strconv.Itoa(q.id)
	if q.broker.name != "" {
		header["bname"] = q.broker.name
	}
	response, err := q.client.Call(ctx, q.broker.Address, code, header, body...)
	if err != nil {
		return nil, fmt.Errorf("broker %s: %w", q.broker.Address, err)
	}
	if response.Code != codeSuccess && !slices.Contains(accepted, response.Code) {
		refusal := fmt.Errorf("it answers %d: %s", response.Code, response.Remark)
		return nil, fmt.Errorf("broker %s: %w", q.broker.Address, refusal)
	}
	return response, nil
}
