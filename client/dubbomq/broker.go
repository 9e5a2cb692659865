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

// rewind covers the messages that were sent while their receiver started.
const rewind = time.Minute

// broker is what one provider or reference needs of RocketMQ.
type broker interface {
	// check returns an error if the service's topics have no route.
	check(ctx context.Context) error
	// send makes one attempt. A reply to Java goes via the broker that stored its request.
	send(ctx context.Context, m *primitive.Message, via string) error
	// receiveRequests and receiveReplies return when ctx has ended and handle is not called any more.
	receiveRequests(ctx context.Context, group string, handle handler)
	receiveReplies(ctx context.Context, tag string, handle handler)
}

// handler takes a message. It may block until ctx ends.
type handler func(ctx context.Context, m *primitive.MessageExt)

type rocketMQ struct {
	client            *remoting.Client
	topic             string
	requests, replies *remoting.Topic
}

// validTopic leaves space for replySuffix in RocketMQ's limit of 127.
var validTopic = regexp.MustCompile(`^[\w%|-]{1,119}$`)

// connect returns the broker that a service's URL names. Its connections last until ctx ends.
func connect(ctx context.Context, url *common.URL) (broker, error) {
	topic, log := topicOf(url), slog.Default()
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
	return &rocketMQ{c, topic, c.Topic(ctx, topic, log), c.Topic(ctx, topic+replySuffix, log)}, nil
}

func (r *rocketMQ) check(ctx context.Context) error {
	_, err := r.requests.Brokers(ctx)
	if err == nil {
		_, err = r.replies.Brokers(ctx)
	}
	return err
}

func (r *rocketMQ) send(ctx context.Context, m *primitive.Message, via string) error {
	encoded := remoting.Message{Properties: m.MarshallProperties(), Body: m.Body, AnyQueue: m.Topic == r.topic}
	switch m.Topic {
	case r.topic:
		return r.requests.Send(ctx, encoded)
	case r.topic + replySuffix:
		return r.replies.Send(ctx, encoded)
	}
	return r.client.Reply(ctx, via, m.Topic, encoded)
}

func (r *rocketMQ) receiveRequests(ctx context.Context, group string, handle handler) {
	r.requests.Share(ctx, remoting.Subscription{Group: group, Tags: "*", Rewind: rewind, Deliver: handle.each})
}

func (r *rocketMQ) receiveReplies(ctx context.Context, tag string, handle handler) {
	r.replies.Follow(ctx, remoting.Subscription{Group: replyGroup, Tags: tag, Rewind: rewind, Deliver: handle.each})
}

func (h handler) each(ctx context.Context, address string, messages []byte) {
	for _, m := range primitive.DecodeMessage(messages) {
		m.StoreHost = address // as it is reached from here
		if string(m.Body) != remoting.Placeholder {
			h(ctx, m)
		}
	}
}

// retry calls f until it succeeds or ctx ends.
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
