package rocketmq

import (
	"context"
	"testing"

	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/testing/onetrace"
)

// fakeSender replaces RocketMQ's producer. It passes each message directly to a consumer function.
type fakeSender func(*primitive.MessageExt) error

func (c fakeSender) SendSync(_ context.Context, messages ...*primitive.Message) (*primitive.SendResult, error) {
	var m primitive.MessageExt
	m.UnmarshalProperties([]byte(messages[0].MarshallProperties()))
	return &primitive.SendResult{Status: primitive.SendOK}, c(&m)
}

func (fakeSender) Shutdown() error { return nil }

func TestOneTrace(t *testing.T) {
	onetrace.Test(t, func(handle func(context.Context) error) func(context.Context) error {
		p := &Producer{sender: fakeSender(func(m *primitive.MessageExt) error {
			ctx, err := Context(context.Background(), m, carry.Policy{})
			if err != nil {
				return err
			}
			return handle(ctx)
		})}
		return func(ctx context.Context) error {
			_, err := p.SendNow(ctx, primitive.NewMessage("news", nil))
			return err
		}
	})
}
