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

// Codes of requests.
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

// Codes of answers.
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
	// templateTopic is on the brokers that create a topic with its first message.
	templateTopic = "TBW102"
	// defaultQueues is how many queues such a topic gets, as from RocketMQ's clients.
	defaultQueues = 4

	// pullTimeout allows for a broker that looks at its suspended pulls only every five seconds.
	pullTimeout   = 15 * time.Second
	sendTimeout   = 3 * time.Second
	routeInterval = 5 * time.Second
	retryInterval = 250 * time.Millisecond
	// avoidFor is how long other brokers are preferred to one that has failed.
	avoidFor = 30 * time.Second
)

// Topic sends and receives a topic's messages.
type Topic struct {
	client *Client
	name   string
	log    *slog.Logger
	routed chan struct{} // closed after the first lookup

	mu       sync.Mutex
	brokers  []Broker
	routeErr error
	failedAt map[string]time.Time // by Broker.id
	warnedAt time.Time
}

// Topic follows a topic's route until ctx ends. While no name server answers, the known brokers stay in use.
func (b *Client) Topic(ctx context.Context, name string, log *slog.Logger) *Topic {
	t := &Topic{client: b, name: name, log: log, routed: make(chan struct{}), failedAt: map[string]time.Time{}}
	go func() {
		err := t.updateRoute(ctx)
		close(t.routed)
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

func (t *Topic) updateRoute(ctx context.Context) error {
	brokers, err := t.lookUp(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.routeErr = err; err == nil {
		t.brokers = brokers
	}
	return err
}

func (t *Topic) lookUp(ctx context.Context) (brokers []Broker, err error) {
	for _, name := range []string{t.name, templateTopic} {
		for masters, failed := range t.client.Routes(ctx, name) {
			for _, b := range masters {
				if name == templateTopic {
					b.readQueues, b.writeQueues = min(b.readQueues, defaultQueues), min(b.writeQueues, defaultQueues)
				}
				brokers = append(brokers, b)
			}
			if len(brokers) > 0 {
				return brokers, nil
			}
			err = cmp.Or(err, failed)
		}
	}
	return nil, fmt.Errorf("no route to the topic %s (check the name servers, and create it): %w",
		t.name, cmp.Or(err, errors.New("no master is known")))
}

// Brokers returns the topic's masters. It waits for the first lookup.
func (t *Topic) Brokers(ctx context.Context) ([]Broker, error) {
	select {
	case <-t.routed:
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
	// AnyQueue is for receivers that use Share. Those that use Follow read only the first queue of each broker.
	AnyQueue bool
}

// Send makes one attempt. After an error the message may have been stored.
func (t *Topic) Send(ctx context.Context, m Message) error {
	brokers, err := t.Brokers(ctx)
	if err != nil {
		return err
	}
	if brokers = slices.DeleteFunc(brokers, func(b Broker) bool { return b.writeQueues < 1 }); len(brokers) == 0 {
		return fmt.Errorf("the topic %s is read-only: change its permission", t.name)
	}
	b := t.choose(brokers)
	q := queue{t.client, b, t.name, 0}
	if m.AnyQueue {
		q.id = rand.N(b.writeQueues)
	}
	if err = q.send(ctx, codeSend, m); err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		t.warn(ctx, err)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.failedAt[b.id()] = time.Now()
	}
	return err
}

// choose returns a random broker that has not failed lately, or else the one whose failure is oldest.
func (t *Topic) choose(brokers []Broker) Broker {
	rand.Shuffle(len(brokers), func(i, j int) { brokers[i], brokers[j] = brokers[j], brokers[i] })
	t.mu.Lock()
	defer t.mu.Unlock()
	healthyFor := func(b Broker) time.Duration { return min(time.Since(t.failedAt[b.id()]), avoidFor) }
	return slices.MaxFunc(brokers, func(a, b Broker) int { return cmp.Compare(healthyFor(a), healthyFor(b)) })
}

// Reply has a broker push the answer to a request of RocketMQ's own clients, on the caller's connection.
func (b *Client) Reply(ctx context.Context, address, topic string, m Message) error {
	return queue{b, Broker{Address: address}, topic, 0}.send(ctx, codeReply, m)
}

// warn logs a failure that is retried, but not each retry.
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

type fields = map[string]string

func (q queue) send(ctx context.Context, code int, m Message) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	_, err := q.call(ctx, code, fields{
		"producerGroup": q.topic, "defaultTopic": templateTopic, "defaultTopicQueueNums": strconv.Itoa(defaultQueues),
		"sysFlag": "0", "flag": "0", "bornTimestamp": fmt.Sprint(time.Now().UnixMilli()), "properties": m.Properties,
	}, m.Body, codeFlushTimeout, codeNoReplica, codeSlowReplica) // the master has stored it
	return err
}

// call makes a request about the queue. An answer other than success or the accepted ones is an error.
func (q queue) call(ctx context.Context, code int, f fields, body []byte, accepted ...int) (*Command, error) {
	f["topic"], f["queueId"] = q.topic, strconv.Itoa(q.id)
	if q.broker.name != "" {
		f["bname"] = q.broker.name
	}
	answer, err := q.client.Call(ctx, q.broker.Address, code, f, body...)
	if err == nil && answer.Code != codeSuccess && !slices.Contains(accepted, answer.Code) {
		err = fmt.Errorf("it answers %d: %s", answer.Code, answer.Remark)
	}
	if err != nil {
		return nil, fmt.Errorf("broker %s: %w", q.broker.Address, err)
	}
	return answer, nil
}
