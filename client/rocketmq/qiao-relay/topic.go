package main

import (
	"bytes"
	"context"
	"strconv"

	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/qiao-tx/qiao/client/internal/remoting"
	"github.com/qiao-tx/qiao/client/rocketmq/internal/tunnel"
)

// topic carries the packets of a tunnel between two relays as RocketMQ messages. An
// endpoint is one relay's end of the tunnel. A message's tag is the address of the
// receiving endpoint.
type topic struct {
	*remoting.Topic
	group string
}

func tag(address uint64) string { return strconv.FormatUint(address, 16) }

// publish sends a packet once, even while the relay is shutting down. It ignores errors, because Send logs them and the
// tunnel retransmits lost packets.
func (t topic) publish(to uint64, packet []byte) {
	m := primitive.NewMessage("", nil).WithTag(tag(to))
	m.WithProperty(primitive.PropertyWaitStoreMsgOk, "false")
	_ = t.Send(context.Background(), remoting.Message{Properties: m.MarshallProperties(), Body: packet})
}

// serve receives the new packets for e's address and for aliases, such as the
// broadcast address of all accepting relays. It delivers them to e. It returns when
// ctx and all of e's connections have ended.
func (t topic) serve(ctx context.Context, e *tunnel.Endpoint, aliases ...uint64) {
	s := remoting.Subscription{Group: t.group, Tags: tag(e.Address)}
	for _, alias := range aliases {
		s.Tags += "||" + tag(alias)
	}
	s.Deliver = func(_ context.Context, _ string, messages []byte) {
		for _, m := range primitive.DecodeMessage(messages) {
			// Copy the body, because a slice of it would keep the whole pull response in memory.
			e.Deliver(bytes.Clone(m.Body))
		}
	}
	t.Follow(ctx, s)
	e.Wait()
}
