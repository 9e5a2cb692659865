package dubbomq

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/qiao-tx/qiao/client/internal/remoting"
	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// rewind is how far back a new subscription starts reading, so that it gets the messages that were sent while the
// receiver was starting.
const rewind = time.Minute

// broker is the interface through which one provider or one reference uses RocketMQ.
type broker interface {
	// check returns an error if the service's topics have no route.
	check(ctx context.Context) error
	// send makes one attempt to send m. requestBroker is the address of the broker that stored the request. It is used
	// only for a reply to a Java consumer.
	send(ctx context.Context, m *primitive.Message, requestBroker string) error
	// receiveRequests and receiveReplies call handle for each message. They return once ctx has ended and handle will
	// not be called again.
	receiveRequests(ctx context.Context, group string, handle handler)
	receiveReplies(ctx context.Context, tag string, handle handler)
}

// handler processes one received message. It may block until ctx ends.
type handler func(ctx context.Context, m *primitive.MessageExt)

// rocketMQ implements broker for one service, which has a topic for requests and a topic for replies.
type rocketMQ struct {
	client            *remoting.Client
	topic             string
	requests, replies *remoting.Topic
}

// validTopic matches valid names of request topics. The length leaves room for replySuffix within RocketMQ's limit of
// 127 characters.
var validTopic = regexp.MustCompile(`^[\w%|-]{1,119}$`)

// connect returns the broker that a service's URL names. Its connections last until ctx ends.
func connect(ctx context.Context, url *common.URL) (broker, error) {
	topic := topicOf(url)
	log := slog.Default()
	if !validTopic.MatchString(topic) {
		return nil, fmt.Errorf("invalid topic %q: set the parameter topic to at most 119 letters, digits, - and _", topic)
	}
	servers := strings.Split(url.GetParam("name-servers", url.Location), ",")
	if err := remoting.CheckAddresses(servers...); err != nil {
		return nil, fmt.Errorf("name server: %w (providers: protocol.WithIp and WithPort; consumers: client.WithURL)", err)
	}
	c, err := remoting.Open(servers, url.GetParam("broker-ca-file", ""), log)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, c.Close)
	return &rocketMQ{
		client:   c,
		topic:    topic,
		requests: c.Topic(ctx, topic, log),
		replies:  c.Topic(ctx, topic+replySuffix, log),
	}, nil
}

func (r *rocketMQ) check(ctx context.Context) error {
	if _, err := r.requests.Brokers(ctx); err != nil {
		return err
	}
	_, err := r.replies.Brokers(ctx)
	return err
}

func (r *rocketMQ) send(ctx context.Context, m *primitive.Message, requestBroker string) error {
	encoded := remoting.Message{Properties: m.MarshallProperties(), Body: m.Body, AnyQueue: m.Topic == r.topic}
	switch m.Topic {
	case r.topic:
		return r.requests.Send(ctx, encoded)
	case r.topic + replySuffix:
		return r.replies.Send(ctx, encoded)
	}
	// Any other topic is RocketMQ's built-in reply topic, which Java consumers use.
	return r.client.Reply(ctx, requestBroker, m.Topic, encoded)
}

func (r *rocketMQ) receiveRequests(ctx context.Context, group string, handle handler) {
	r.requests.Share(ctx, remoting.Subscription{Group: group, Tags: "*", Rewind: rewind, Deliver: handle.handleBatch})
}

func (r *rocketMQ) receiveReplies(ctx context.Context, tag string, handle handler) {
	r.replies.Follow(ctx, remoting.Subscription{Group: replyGroup, Tags: tag, Rewind: rewind, Deliver: handle.handleBatch})
}

// handleBatch decodes a batch of messages from the broker at address, and calls h
// for each message. It skips placeholders, the messages that receivers send only to
// create a missing topic.
func (h handler) handleBatch(ctx context.Context, address string, messages []byte) {
	for _, m := range primitive.DecodeMessage(messages) {
		m.StoreHost = address // Use the address at which this process reaches the broker.
		if string(m.Body) != remoting.Placeholder {
			h(ctx, m)
		}
	}
}

// retry calls f, with backoff, until it succeeds or ctx ends.
func retry(ctx context.Context, f func() error) error {
	for attempt := 0; ; attempt++ {
		err := f()
		if err == nil {
			return nil
		}
		if sleep.For(ctx, backoff.Delay(attempt, 50*time.Millisecond, 500*time.Millisecond)) != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}
