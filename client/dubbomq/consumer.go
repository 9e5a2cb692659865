package dubbomq

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/dubbo/impl"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// invoker is the consumer's side of one service. It sends each call as a message to the service's request topic, and
// waits for the reply with the same correlation id on the reply topic.
type invoker struct {
	*base.BaseInvoker
	protocol *mqProtocol
	url      *common.URL // BaseInvoker forgets it when it is destroyed

	broker     broker
	configErr  error    // the configuration error, if there is no broker
	replyTag   string   // the message tag that selects this invoker's replies
	pending    sync.Map // correlation id → chan *primitive.MessageExt
	destroyed  <-chan struct{}
	disconnect context.CancelFunc
}

// Refer creates the invoker for a service. dubbo-go's interface does not let it return an error, so if a setting is
// invalid, every call fails with that error instead.
func (p *mqProtocol) Refer(url *common.URL) base.Invoker {
	ctx, cancel := context.WithCancel(context.Background())
	i := &invoker{
		BaseInvoker: base.NewBaseInvoker(url),
		protocol:    p,
		url:         url,
		replyTag:    rand.Text(),
		destroyed:   ctx.Done(),
		disconnect:  cancel,
	}
	p.invokers.Store(i, nil)
	i.broker, i.configErr = p.connect(ctx, url)
	if i.configErr != nil {
		slog.Error("cannot call through RocketMQ", "service", url.ServiceKey(), "error", i.configErr)
		return i
	}
	go i.broker.receiveReplies(ctx, i.replyTag, i.handleReply)
	return i
}

// SetAvailable does nothing. One invoker stands for all providers of the service, and an error of one provider does not
// mean that the others are unavailable.
func (i *invoker) SetAvailable(bool) {}

func (i *invoker) Destroy() {
	if _, open := i.protocol.invokers.LoadAndDelete(i); open {
		i.BaseInvoker.Destroy()
		i.disconnect()
	}
}

func (i *invoker) Invoke(ctx context.Context, inv base.Invocation) result.Result {
	if i.IsDestroyed() {
		return &result.RPCResult{Err: base.ErrDestroyedInvoker}
	}
	ctx, cancel := context.WithTimeout(ctx, i.timeout(inv))
	defer cancel()

	m, err := i.prepareCall(ctx, inv)
	if err != nil {
		return &result.RPCResult{Err: fmt.Errorf("dubbomq: call of %s not sent: %w", inv.MethodName(), err)}
	}
	r, err := i.exchange(ctx, m, inv.Reply())
	if err != nil {
		err = fmt.Errorf("dubbomq: no answer to %s on topic %s, which may have run: %w", inv.MethodName(), m.Topic, err)
		tm.SetRollbackOnly(ctx, err) // The provider may have died halfway through its work.
		return &result.RPCResult{Err: err}
	}
	return r
}

// prepareCall encodes the call, and waits until the service's topics have routes. It sends nothing, so after an error
// the call has certainly not run.
func (i *invoker) prepareCall(ctx context.Context, inv base.Invocation) (*primitive.Message, error) {
	m, encodeErr := i.buildRequest(ctx, inv)
	if err := cmp.Or(i.configErr, encodeErr, ctx.Err()); err != nil {
		return nil, err
	}
	if err := retry(ctx, func() error { return i.broker.check(ctx) }); err != nil {
		return nil, err
	}
	return m, nil
}

// timeout returns the call's own timeout if it has one, or else the method's, or else the reference's.
func (i *invoker) timeout(inv base.Invocation) time.Duration {
	callTimeout, _ := inv.GetAttachment(constant.TimeoutKey)
	for _, text := range []string{callTimeout, i.url.GetMethodParam(inv.ActualMethodName(), constant.TimeoutKey, "")} {
		if d, err := time.ParseDuration(text); err == nil && d > 0 {
			return d
		}
	}
	return i.url.GetParamDuration(constant.TimeoutKey, "3s")
}

// buildRequest encodes a call as a RocketMQ message.
func (i *invoker) buildRequest(ctx context.Context, inv base.Invocation) (*primitive.Message, error) {
	callType, _ := inv.GetAttribute(constant.CallTypeKey)
	isStream := callType != nil && callType != constant.CallUnary
	if isStream || i.url.GetParamBool(constant.AsyncKey, false) {
		return nil, errors.New("streams and asynchronous calls are not supported: make a unary call")
	}

	arguments := slices.Clone(inv.Arguments())
	for n, argument := range arguments {
		var err error
		arguments[n], err = marshalProtobuf(argument)
		if err != nil {
			return nil, err
		}
	}

	attachments := map[string]any{}
	maps.Copy(attachments, inv.Attachments())
	// Overwrite any group and version that were forwarded from the caller's own request.
	attachments[constant.GroupKey] = i.url.Group()
	attachments[constant.VersionKey] = i.url.Version()
	if token := i.url.GetParam(constant.TokenKey, ""); token != "" {
		attachments[constant.TokenKey] = token
	}

	deadline, _ := ctx.Deadline()
	frame, err := encode(impl.DubboPackage{
		Header: impl.DubboHeader{Type: impl.PackageRequest_TwoWay},
		Service: impl.Service{
			Path: i.url.Service(), Interface: i.url.Service(), Version: i.url.Version(),
			Method: inv.MethodName(), Timeout: time.Until(deadline),
		},
		Body: impl.NewRequestPayload(arguments, attachments),
	})
	if err != nil {
		return nil, err
	}

	m := primitive.NewMessage(topicOf(i.url), frame)
	m.WithProperty(primitive.PropertyCorrelationID, rand.Text())
	m.WithProperty(primitive.PropertyKeys, xid.Active(ctx))
	m.WithProperty(propertyDeadline, strconv.FormatInt(deadline.UnixMilli(), 10))
	m.WithProperty(propertyGroup, i.url.Group())
	m.WithProperty(propertyVersion, i.url.Version())
	m.WithProperty(propertyReplyTag, i.replyTag)
	return m, nil
}

// exchange sends the request m, waits for its reply, and decodes the reply's value into the given pointer.
func (i *invoker) exchange(ctx context.Context, m *primitive.Message, into any) (result.Result, error) {
	id := m.GetProperty(primitive.PropertyCorrelationID)
	replies := make(chan *primitive.MessageExt, 1)
	i.pending.Store(id, replies)
	defer i.pending.Delete(id)
	if err := retry(ctx, func() error { return i.broker.send(ctx, m, "" /* requestBroker */) }); err != nil {
		return nil, err
	}
	select {
	case reply := <-replies:
		r, err := decodeReply(reply.Body, into)
		// If the request may have run in spite of its error, the transaction must not commit.
		if err == nil && reply.GetProperty(propertyInDoubt) != "" {
			tm.SetRollbackOnly(ctx, r.Error())
		}
		return r, err
	case <-i.destroyed:
		return nil, errors.New("the reference was destroyed")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// handleReply passes a reply to the call that is waiting for it. Late and duplicate replies are dropped.
func (i *invoker) handleReply(_ context.Context, m *primitive.MessageExt) {
	if replies, ok := i.pending.LoadAndDelete(m.GetProperty(primitive.PropertyCorrelationID)); ok {
		replies.(chan *primitive.MessageExt) <- m
	}
}
