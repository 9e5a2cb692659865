package rocketmq

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"time"

	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

// This file sends a message as a TCC branch of a global transaction. The try stores
// a half message, which the broker keeps hidden from consumers. The confirm tells
// the broker to deliver it, and the cancel to drop it. If a broker gets no such
// decision for a while, it asks a producer of the group, which is called a
// check-back. The producer then replies with the transaction's status at the
// coordinator.

// DefaultResource is the default of Config.Resource. Java Seata uses the same resource name for its message branches.
const DefaultResource = "tccRocketMQ"

// goResource replaces DefaultResource for the branches that Send registers. A Java process must not get their decisions:
// unless it has sent to the topic itself, it reports success without telling the broker.
const goResource = "qiaoRocketMQ"

// branchKey is the message property that holds the branch ID. Java Seata also sets it, in addition to TX_XID.
const branchKey = "TX_BRANCHID"

// Config configures a Producer.
type Config struct {
	// NameServers are the addresses (host:port) of the RocketMQ cluster's name servers. A host may be a name or an IP
	// address. Required.
	NameServers []string
	// Group is the producer group. It must be the same in all processes of the service. Required.
	Group string
	// Credentials are needed if the cluster has access control.
	Credentials primitive.Credentials
	// TLS enables TLS to the brokers. The configuration applies only to the connections that carry decisions.
	// RocketMQ's client, which sends the messages, then uses TLS too, but does not verify certificates. It also enables
	// TLS for all other producers and consumers in the process.
	TLS *tls.Config
	// Resource is the resource name of the branches that Send registers. With the default, DefaultResource, the Producer
	// carries out the decisions for Java's branches of that name, and registers its own as "qiaoRocketMQ".
	//
	// If a process has several Producers, each needs a different name, and all processes of the service must use the
	// same names.
	Resource string
	// Options are additional options for RocketMQ's client, such as producer.WithNamespace.
	Options []producer.Option
	// Logger receives reports of lost messages, and of check-backs from the broker that could not be answered. Nil
	// means slog.Default.
	Logger *slog.Logger
}

// Producer sends messages to RocketMQ, inside or outside of a global transaction. It is safe for concurrent use.
type Producer struct {
	cfg Config
	tm  *tm.Manager
	// sender sends the messages, and checker responds to the broker's check-backs. They are separate producers because
	// RocketMQ's transaction producer logs an error whenever it leaves a half message undecided. They share their
	// connections.
	sender  rocketProducer
	checker interface{ Shutdown() error }
	brokers *brokers
	// action is the TCC action behind Send. Its try stores a half message, and its confirm and cancel send the
	// decision.
	action *tcc.Handle[halfMessage]
}

// rocketProducer is the part of RocketMQ's producer that this package uses.
type rocketProducer interface {
	SendSync(ctx context.Context, messages ...*primitive.Message) (*primitive.SendResult, error)
	Shutdown() error
}

// NewProducer connects to the name servers, and registers Config.Resource with the coordinator. From then on, the
// coordinator can send this process the decisions for messages.
func NewProducer(ctx context.Context, c *client.Client, cfg Config) (*Producer, error) {
	if len(cfg.NameServers) == 0 || cfg.Group == "" {
		return nil, errors.New("rocketmq.NewProducer: NameServers and Group are required")
	}
	cfg.Resource = cmp.Or(cfg.Resource, DefaultResource)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	p := &Producer{cfg: cfg, tm: c.TM(), brokers: newBrokers(cfg)}
	if err := p.start(); err != nil {
		return nil, fmt.Errorf("rocketmq.NewProducer: %w", err)
	}
	var err error
	p.action, err = p.register(ctx, c, cfg.Resource)
	if err == nil && cfg.Resource == DefaultResource {
		p.action, err = p.register(ctx, c, goResource)
	}
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// register registers the TCC action for half messages under a resource name.
func (p *Producer) register(ctx context.Context, c *client.Client, resource string) (*tcc.Handle[halfMessage], error) {
	return tcc.Register(ctx, c.RM(), tcc.Action[halfMessage]{
		Name: resource, Try: p.sendHalfMessage,
		Confirm: func(ctx context.Context, h halfMessage) error {
			return p.endHalfMessage(ctx, h, primitive.TransactionCommitType)
		},
		Cancel: func(ctx context.Context, h halfMessage) error {
			return p.endHalfMessage(ctx, h, primitive.TransactionRollbackType)
		},
	})
}

// start creates and starts sender and checker.
func (p *Producer) start() error {
	var nameServers []string
	for _, address := range p.brokers.NameServers {
		// RocketMQ's client accepts a host name only with this prefix, which it removes before it dials.
		nameServers = append(nameServers, "http://"+address)
	}
	// Use a unique instance name. Of the producers that share an instance name, only the first receives the broker's
	// check-backs.
	sharedOptions := []producer.Option{
		producer.WithNameServer(nameServers), producer.WithInstanceName(rand.Text()),
		producer.WithCredentials(p.cfg.Credentials),
	}
	if p.cfg.TLS != nil {
		sharedOptions = append(sharedOptions, producer.WithTls(true))
	}
	sharedOptions = append(sharedOptions, p.cfg.Options...)

	checker, err := producer.NewTransactionProducer(p, append(sharedOptions, producer.WithGroupName(p.cfg.Group))...)
	if err != nil {
		return err
	}
	if err := checker.Start(); err != nil {
		return err
	}

	sender, err := producer.NewDefaultProducer(append(sharedOptions, producer.WithGroupName(p.cfg.Group+"-half"))...)
	if err != nil {
		return errors.Join(err, checker.Shutdown())
	}
	if err := sender.Start(); err != nil {
		return errors.Join(err, checker.Shutdown())
	}
	p.sender = sender
	p.checker = checker
	return nil
}

// closeTimeout is the timeout of Close. It is needed because RocketMQ's client may write to brokers when it shuts down.
const closeTimeout = 5 * time.Second

// Close closes the connections to the brokers. It returns within five seconds.
//
// Close the Qiao client first. While the client is open, the coordinator keeps sending decisions for messages to this
// process, and the client refuses another Producer with the same Resource.
func (p *Producer) Close() error {
	p.brokers.Close()
	done := make(chan error, 1)
	go func() { done <- errors.Join(p.sender.Shutdown(), p.checker.Shutdown()) }()
	select {
	case err := <-done:
		return err
	case <-time.After(closeTimeout):
		return fmt.Errorf("RocketMQ's client is still shutting down after %v: %w", closeTimeout, context.DeadlineExceeded)
	}
}

// Send sends a message. Inside a global transaction, consumers see the message only after the transaction commits.
// Outside of a transaction, they see it at once. If Send returns an error, the transaction must roll back.
//
// Send fails in a Run or a service that a fenced try calls, because these are outside of the try's transaction.
func (p *Producer) Send(ctx context.Context, m *primitive.Message) (*primitive.SendResult, error) {
	if xid.InFencedTry(ctx) { // A fence hides the transaction, which may still roll back.
		if _, inAction := action.BranchFrom(ctx); !inAction || xid.FromContext(ctx) != "" {
			return nil, fmt.Errorf("send a message to %s in a Run or a service that a fenced try calls: it would be delivered even if the "+
				"try is cancelled: send it in the try itself or in Confirm, or use SendNow", m.Topic)
		}
		ctx = xid.WithBranchType(xid.NewContext(ctx, xid.Owner(ctx)), xid.TypeTCC)
	}
	if xid.FromContext(ctx) == "" {
		return p.SendNow(ctx, m)
	}
	if m.GetProperty(primitive.PropertyDelayTimeLevel) != "" || m.GetProperty(primitive.PropertyTimerDeliverMS) != "" {
		return nil, fmt.Errorf("send a message to %s in a global transaction: RocketMQ cannot delay such messages: send it without a delay, or outside", m.Topic)
	}
	result := primitive.NewSendResult()
	if err := p.action.Try(ctx, halfMessage{message: m, sent: result}); err != nil {
		return nil, fmt.Errorf("send a message to %s: %w", m.Topic, err)
	}
	return result, nil
}

// SendNow sends a message that consumers can see at once, whether the global transaction of ctx commits or not. The
// message carries the transaction's XID, so that a consumer can join the transaction while it is open (see Context).
func (p *Producer) SendNow(ctx context.Context, m *primitive.Message) (*primitive.SendResult, error) {
	m.RemoveProperty(branchKey)
	// A failed Send may have left this property. With it, the broker would store a half message that is never
	// committed.
	m.RemoveProperty(primitive.PropertyTransactionPrepared)
	for key := range m.GetProperties() {
		if carry.IsKey(key) {
			m.RemoveProperty(key)
		}
	}
	// A Run in a saga's step sends the saga's XID, because the Run's own transaction may end before the message arrives.
	if x := xid.FromContext(ctx); x != "" {
		m.WithProperty(xid.Key, x)
		m.WithProperty(xid.KeyBranchType, xid.BranchType(ctx))
	}
	return p.sendToBroker(ctx, m)
}

// sendToBroker sends a message to the broker. If OpenTelemetry's global propagator is set, it adds the trace of ctx to
// the message's properties, where Context finds it.
func (p *Producer) sendToBroker(ctx context.Context, m *primitive.Message) (*primitive.SendResult, error) {
	trace := propagation.MapCarrier{}
	otel.GetTextMapPropagator().Inject(ctx, trace)
	for key, value := range trace {
		m.WithProperty(key, value)
	}
	topic := m.Topic
	result, err := p.sender.SendSync(ctx, m)
	// RocketMQ's client has prefixed the topic with its namespace. Undo that, so that a retry does not add the prefix
	// twice.
	m.Topic = topic
	return result, checkSendResult(m, result, err)
}

// checkSendResult returns an error unless the send was fully successful. A status other than SendOK is an error too, because
// the broker has the message but may still lose it.
func checkSendResult(m *primitive.Message, result *primitive.SendResult, err error) error {
	if err != nil {
		return fmt.Errorf("send a message to %s: %w", m.Topic, err)
	}
	if result.Status != primitive.SendOK {
		err := fmt.Errorf("the broker has it, but not yet on its disk or its replicas (status %d): send it again", result.Status)
		return fmt.Errorf("send a message to %s: %w", m.Topic, err)
	}
	return nil
}

// halfMessage is the argument of the TCC action, and describes one half message. The coordinator stores the exported fields
// with the branch, and returns them in phase two. Their JSON format is that of Java's TCCRocketMQImpl.
type halfMessage struct {
	Message *storedMessage `json:"ROCKET_MSG,omitempty"`
	Result  *sendResult    `json:"ROCKET_SEND_RESULT,omitempty"`

	// message is the message to send, and sent receives the result. Both are used only in phase one.
	message *primitive.Message    `json:"-"`
	sent    *primitive.SendResult `json:"-"`
}

// storedMessage is the part of a message that phase two needs, in the JSON format of Java's Message.
type storedMessage struct {
	Topic      string            `json:"topic"`
	Flag       int32             `json:"flag"`
	Properties map[string]string `json:"properties"`
}

// sendResult locates a half message on its broker, in the JSON format of Java's SendResult.
type sendResult struct {
	SendStatus    string                 `json:"sendStatus"`
	MsgID         string                 `json:"msgId"`
	MessageQueue  primitive.MessageQueue `json:"messageQueue"`
	QueueOffset   int64                  `json:"queueOffset"`
	TransactionID string                 `json:"transactionId"`
	OffsetMsgID   string                 `json:"offsetMsgId"`
}

// sendHalfMessage is the try of the TCC action. It sends the half message, and then stores the message's location with the
// branch, for phase two.
//
// If the process dies between these steps, the transaction rolls back. The broker then drops the message when a
// check-back reports the rollback, or after the last check-back.
func (p *Producer) sendHalfMessage(ctx context.Context, h halfMessage) error {
	branch, _ := tcc.BranchFrom(ctx)
	m := h.message
	m.WithProperty(primitive.PropertyTransactionPrepared, "true")
	m.WithProperty(primitive.PropertyProducerGroup, p.cfg.Group)
	m.WithProperty(xid.Key, branch.XID)
	m.WithProperty(branchKey, strconv.FormatInt(branch.ID, 10))
	sent, err := p.sendToBroker(ctx, m)
	if err != nil {
		return err
	}
	*h.sent = *sent

	// Of the message's properties, phase two needs only the producer group.
	properties := map[string]string{}
	if group, ok := m.GetProperties()[primitive.PropertyProducerGroup]; ok {
		properties[primitive.PropertyProducerGroup] = group
	}
	return tcc.Share(ctx, halfMessage{
		Message: &storedMessage{Topic: sent.MessageQueue.Topic, Flag: m.Flag, Properties: properties},
		Result: &sendResult{SendStatus: "SEND_OK", MsgID: sent.MsgID, MessageQueue: *sent.MessageQueue, QueueOffset: sent.QueueOffset,
			TransactionID: sent.TransactionID, OffsetMsgID: sent.OffsetMsgID},
	})
}

// endHalfMessage is the confirm and the cancel of the TCC action. It sends the decision for a half message to the broker.
func (p *Producer) endHalfMessage(ctx context.Context, h halfMessage, decision int) error {
	if h.Result == nil || h.Message == nil {
		return nil // Send failed before it stored the message's location.
	}
	group := cmp.Or(h.Message.Properties[primitive.PropertyProducerGroup], p.cfg.Group)
	err := p.brokers.endTransaction(ctx, h, group, decision)
	if !errors.Is(err, errMessageLost) {
		return err
	}
	if decision == primitive.TransactionRollbackType {
		return nil // The lost message does not need to be dropped.
	}
	// The error is retryable: a former master may come back with the message, and a final error would also stop the
	// retries of the transaction's other branches.
	err = fmt.Errorf("%w; send it to %s again, then end the transaction with qiao tx resolve", err, h.Message.Topic)
	branch, _ := tcc.BranchFrom(ctx)
	p.cfg.Logger.Error("the broker has lost a message of a committed transaction",
		"xid", branch.XID, "topic", h.Message.Topic, "id", h.Result.MsgID, "error", err)
	return err
}

// checkBackTimeout is the timeout of the status query for a check-back. After a timeout, the broker asks again later.
const checkBackTimeout = 3 * time.Second

// CheckLocalTransaction responds to a broker's check-back about a half message, using the transaction's status from the
// coordinator. RocketMQ's client calls it; applications do not. The package comment explains why the message of a
// committed transaction is committed again.
func (p *Producer) CheckLocalTransaction(m *primitive.MessageExt) primitive.LocalTransactionState {
	globalXID := m.GetProperty(xid.Key)
	if globalXID == "" {
		return primitive.UnkonwnState
	}
	ctx, cancel := context.WithTimeout(context.Background(), checkBackTimeout)
	defer cancel()
	status, err := p.tm.Status(ctx, globalXID)
	if err != nil {
		p.cfg.Logger.Warn("a broker asks about a message, and the coordinator does not answer; it will ask again", "xid", globalXID, "topic", m.Topic, "error", err)
		return primitive.UnkonwnState
	}

	answer := primitive.UnkonwnState
	answerText := "unknown"
	switch status {
	case protocol.StatusCommitting, protocol.StatusCommitRetrying, protocol.StatusAsyncCommitting,
		protocol.StatusCommitted, protocol.StatusCommitFailed, protocol.StatusCommitRetryTimeout:
		answer = primitive.CommitMessageState
		answerText = "commit"
	case protocol.StatusFinished:
		p.cfg.Logger.Error("a broker asks about a message whose transaction the coordinator has forgotten, and will move it to the topic "+
			"TRANS_CHECK_MAX_TIME_TOPIC; if `qiao tx show` says that the transaction committed, send it again", "xid", globalXID, "topic", m.Topic, "id", m.MsgId)
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying, protocol.StatusRollbacked,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying, protocol.StatusTimeoutRollbacked:
		answer = primitive.RollbackMessageState
		answerText = "drop"
	}
	p.cfg.Logger.Debug("a broker asks about a message", "xid", globalXID, "topic", m.Topic, "status", status, "answer", answerText)
	return answer
}

// ExecuteLocalTransaction is required by primitive.TransactionListener. It is never called, because the producer that
// responds to check-backs sends no messages.
func (p *Producer) ExecuteLocalTransaction(*primitive.Message) primitive.LocalTransactionState {
	return primitive.UnkonwnState
}

var (
	_ primitive.TransactionListener = (*Producer)(nil)
	_ io.Closer                     = (*Producer)(nil)
)
