package dubbomq

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/protocol/xid"
)

const (
	// maxHandlers limits the requests that one provider handles concurrently. At the limit, it stops pulling messages.
	maxHandlers = 200
	// startTimeout is how long a starting provider waits for the name server to know its topics.
	startTimeout = 15 * time.Second
)

// provider serves one service: it reads the service's request topic, runs each request on its own goroutine, and sends
// the reply. It implements base.Exporter.
type provider struct {
	protocol *mqProtocol
	invoker  base.Invoker
	url      *common.URL
	broker   broker

	stopReceiving, disconnect context.CancelFunc
	// slots is a semaphore with the capacity maxHandlers.
	slots    chan struct{}
	handlers sync.WaitGroup
	drained  chan struct{} // closed when receiving has stopped and all handlers have returned
	closing  atomic.Bool   // set when drain has stopped waiting; from then on, requests are refused
}

// Export starts a provider for a service. If that fails, it logs the error and returns nil, which makes dubbo-go's
// Serve return an error.
func (p *mqProtocol) Export(invoker base.Invoker) base.Exporter {
	url := invoker.GetURL()
	if name := url.Service(); name == constant.HealthCheckServiceInterface || name == constant.ReflectionServiceInterface {
		// dubbo-go adds these services to every server. Do not serve them, because they describe a single process,
		// whereas many processes share a topic.
		return base.NewBaseExporter(name, invoker, new(sync.Map))
	}
	s := &provider{protocol: p, invoker: invoker, url: url, slots: make(chan struct{}, maxHandlers), drained: make(chan struct{})}
	if err := s.start(); err != nil {
		s.disconnect()
		slog.Error("cannot serve through RocketMQ", "service", url.ServiceKey(), "error", err)
		return nil
	}
	p.providers.Store(s, nil)
	return s
}

// start connects to RocketMQ, waits until the service's topics have routes, and begins to receive requests in the
// background.
func (s *provider) start() (err error) {
	var ctx context.Context
	ctx, s.disconnect = context.WithCancel(context.Background())
	s.broker, err = s.protocol.connect(ctx, s.url)
	if err != nil {
		return err
	}
	startCtx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := retry(startCtx, func() error { return s.broker.check(startCtx) }); err != nil {
		return err
	}

	// All Dubbo groups and versions of an interface share one topic. Each has its
	// own RocketMQ consumer group, reads the whole topic, and handles only its own
	// requests. The group's name is up to 100 characters of the topic, and 8 bytes
	// of a hash of the service key.
	group := fmt.Sprintf("%.100s_%.8x", topicOf(s.url), sha256.Sum256([]byte(s.url.ServiceKey())))
	slog.Info("serving through RocketMQ", "service", s.url.ServiceKey(), "topic", topicOf(s.url), "group", group)
	ctx, s.stopReceiving = context.WithCancel(ctx)
	go func() {
		defer close(s.drained)
		s.broker.receiveRequests(ctx, group, s.dispatch)
		s.handlers.Wait()
	}()
	return nil
}

func (s *provider) GetInvoker() base.Invoker { return s.invoker }

// drain stops receiving, and waits until the requests that were already received have finished, or ctx ends.
func (s *provider) drain(ctx context.Context) {
	s.stopReceiving()
	select {
	case <-s.drained:
	case <-ctx.Done():
	}
	s.closing.Store(true)
}

func (s *provider) UnExport() {
	if _, open := s.protocol.providers.LoadAndDelete(s); !open {
		return
	}
	s.drain(context.Background())
	s.disconnect()
	// This fails only if the service is already unregistered.
	_ = common.ServiceMap.UnRegister(s.url.Service(), Name, s.url.ServiceKey())
	s.invoker.Destroy()
}

// dispatch waits for a free slot, and then serves m on a new goroutine.
func (s *provider) dispatch(ctx context.Context, m *primitive.MessageExt) {
	release := func() {}
	select {
	case s.slots <- struct{}{}:
		release = func() { <-s.slots }
	case <-ctx.Done(): // Serve m even without a slot, because the queue's next reader will start after this message.
	}
	s.handlers.Go(func() {
		defer release()
		if err := s.serve(m); err != nil {
			slog.Warn("a request got no answer", "topic", m.Topic, "message", m.MsgId, "xid", m.GetKeys(), "error", err)
		}
	})
}

// serve runs one request and sends its reply. It ignores duplicates, and requests for other services. An error means
// that the request got no reply.
func (s *provider) serve(m *primitive.MessageExt) (err error) {
	defer recoverAsError(&err)
	correlationID := m.GetProperty(primitive.PropertyCorrelationID)
	deadline, err := strconv.ParseInt(m.GetProperty(propertyDeadline), 10, 64)
	if err != nil || correlationID == "" {
		return errors.New("it is not a two-way Dubbo call")
	}
	ctx, cancel := context.WithDeadline(context.Background(), time.UnixMilli(deadline))
	defer cancel()
	if ctx.Err() != nil {
		return errors.New("it expired before it arrived: check the backlog and the clocks")
	}

	// A request that cannot be decoded still gets a reply, which carries the error.
	inv, frameID, err := decodeRequest(m.Body)
	decoded := err == nil
	if s.serviceKey(m, inv, decoded) != s.url.ServiceKey() {
		return nil
	}
	var frame []byte
	if decoded {
		frame, err = s.run(ctx, correlationID, frameID, inv)
	}

	reply := s.newReply(m)
	switch {
	case errors.Is(err, errDuplicate):
		return nil
	case ctx.Err() != nil:
		return cmp.Or(err, ctx.Err())
	case err != nil:
		// Set this even if this delivery did not run, because another delivery may have.
		reply.WithProperty(propertyInDoubt, "true")
		frame, err = encodeReply(frameID, failedResult(err))
		if err != nil {
			return err
		}
	}
	reply.Body = frame
	// Retry the send, because no duplicate delivery will reply in place of this one. Also, a broker refuses replies to
	// a Java caller until it has received that caller's heartbeat.
	return retry(ctx, func() error { return s.broker.send(ctx, reply, m.StoreHost) })
}

// run calls the service, and returns the reply's frame.
func (s *provider) run(ctx context.Context, correlationID string, frameID int64, inv base.Invocation) ([]byte, error) {
	if err := unmarshalArguments(s.url, inv); err != nil {
		return nil, err
	}
	if err := s.claim(ctx, correlationID, inv); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if s.closing.Load() { // During shutdown, dubbo-go's filter would skip the call but report success.
		return nil, errors.New("the provider is shutting down")
	}
	ctx = context.WithValue(ctx, constant.AttachmentKey, inv.Attachments())
	frame, err := encodeReply(frameID, s.invoker.Invoke(ctx, inv))
	if err != nil {
		return nil, fmt.Errorf("the call ran, but its result cannot be sent: %w", err)
	}
	return frame, nil
}

var errDuplicate = errors.New("another delivery runs the request, and answers")

// claim asks the coordinator whether this delivery is the first of its request, because RocketMQ may deliver a message
// more than once. It returns nil if the delivery may run, and errDuplicate if another delivery came first. Requests
// outside of a transaction always run.
//
// The coordinator's record of the first delivery is called a claim, and is never
// released. A handler may commit several branches one by one, so a second run could
// not safely complete the work of an interrupted first run.
func (s *provider) claim(ctx context.Context, correlationID string, inv base.Invocation) error {
	var received carry.Received
	headers := propagation.MapCarrier{}
	for key, value := range inv.Attachments() {
		if !strings.EqualFold(key, carry.KeyCall) { // Only the provider's filter can check whether KeyCall was forwarded.
			received.Add(key, value)
		}
		headers[key], _ = inv.GetAttachment(key)
	}
	// Leave a malformed XID to the provider's filter. Such a call joins no transaction, so it needs no claim.
	ctx, err := carry.Policy{IgnoreMalformed: true}.Join(ctx, &received)
	if err != nil {
		return err
	}
	if xid.FromContext(ctx) == "" {
		return nil
	}

	// Extract the trace context here, because the tracing filter runs only later.
	ctx = otel.GetTextMapPropagator().Extract(ctx, headers)
	first, err := claim.First(ctx, claim.Request{XID: xid.Active(ctx), Service: s.url.Service(), ID: correlationID})
	if err != nil {
		return err
	}
	if !first {
		return errDuplicate
	}
	return nil
}

// serviceKey returns the key of the service that a request is addressed to. It falls back to the attachments for the
// group and version, because Java omits those message properties with groupModel=topic. decoded says whether inv is
// valid.
func (s *provider) serviceKey(m *primitive.MessageExt, inv base.Invocation, decoded bool) string {
	name := s.url.Service()
	group := m.GetProperty(propertyGroup)
	version := m.GetProperty(propertyVersion)
	if decoded {
		name = inv.GetAttachmentWithDefaultValue(constant.InterfaceKey, name)
		group = cmp.Or(group, inv.GetAttachmentWithDefaultValue(constant.GroupKey, ""))
		version = cmp.Or(version, inv.GetAttachmentWithDefaultValue(constant.VersionKey, ""))
	}
	return common.ServiceKey(name, group, version)
}

// newReply returns the reply message for request, without a body.
func (s *provider) newReply(request *primitive.MessageExt) *primitive.Message {
	m := primitive.NewMessage(topicOf(s.url)+replySuffix, nil)
	copiedProperties := []string{primitive.PropertyCorrelationID, primitive.PropertyKeys}
	if tag := request.GetProperty(propertyReplyTag); tag != "" {
		m.WithTag(tag)
	} else { // A Java consumer uses RocketMQ's built-in request-reply mechanism.
		m.Topic = request.GetProperty(primitive.PropertyCluster) + "_REPLY_TOPIC"
		m.WithProperty(primitive.PropertyMsgType, "reply")
		copiedProperties = append(copiedProperties, primitive.PropertyMessageReplyToClient, primitive.PropertyMessageTTL,
			"send_address", "url_string")
	}
	for _, key := range copiedProperties {
		m.WithProperty(key, request.GetProperty(key))
	}
	return m
}
