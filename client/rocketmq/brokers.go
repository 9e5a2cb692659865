package rocketmq

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/qiao-tx/qiao/client/internal/remoting"
)

// brokers sends commit and rollback decisions for half messages to RocketMQ's
// brokers. A half message is stored, but invisible to consumers until it is
// committed. If a broker gets no decision for a while, it asks a producer for one,
// which is called a check-back.
//
// RocketMQ's Go client cannot be used for this. It sends a decision only as part of sending the message, and does not
// wait for a response. Without the response, the producer could not know that a decision has to be sent again.
type brokers struct{ *remoting.Client }

// requestTimeout is the timeout of a request, unless its context ends sooner.
const requestTimeout = 5 * time.Second

// Request and response codes of RocketMQ's protocol.
const (
	codeViewMessage    = 33
	codeEndTransaction = 37
	codeSuccess        = 0
	// codeTooLate means that the message sets a time limit for its decision, and that the limit has passed. The broker
	// then accepts the decision only as the reply to a check-back.
	codeTooLate = 604
)

func newBrokers(cfg Config) *brokers {
	return &brokers{remoting.New(cfg.NameServers, remoting.Credentials(cfg.Credentials), cfg.TLS, requestTimeout)}
}

// endTransaction asks the broker to commit or roll back a half message, and returns nil once the broker has accepted
// the decision. It may be retried, but each repeated commit delivers the message again.
func (b *brokers) endTransaction(ctx context.Context, h halfMessage, group string, decision int) error {
	id, err := primitive.UnmarshalMsgID([]byte(cmp.Or(h.Result.OffsetMsgID, h.Result.MsgID)))
	if err != nil {
		return fmt.Errorf("the id of the half message %s: %w", h.Result.MsgID, err)
	}
	fields := map[string]string{
		"topic": h.Message.Topic, "bname": h.Result.MessageQueue.BrokerName, "producerGroup": group,
		"tranStateTableOffset": strconv.FormatInt(h.Result.QueueOffset, 10), "commitLogOffset": strconv.FormatInt(id.Offset, 10),
		"commitOrRollback": strconv.Itoa(decision), "fromTransactionCheck": "false",
		"msgId": h.Result.MsgID, "transactionId": h.Result.TransactionID,
	}
	address := fmt.Sprintf("%s:%d", id.Addr, id.Port)
	err = b.sendDecision(ctx, address, h.Result, fields)
	if err == nil {
		return nil
	}

	// The broker may be gone, frozen or demoted to a replica, or another broker may have taken its address. Try the
	// current master.
	masterAddress, lookupErr := b.findMaster(ctx, h.Message.Topic, h.Result.MessageQueue.BrokerName)
	if lookupErr == nil && masterAddress != address {
		err = b.sendDecision(ctx, masterAddress, h.Result, fields)
	}
	if err != nil {
		return fmt.Errorf("end the half message %s: %w", h.Result.MsgID, errors.Join(err, lookupErr))
	}
	return nil
}

// errMessageLost means that the broker's log does not have the half message where it was written.
var errMessageLost = errors.New("the broker has lost the message, in a crash or fail-over or with an expired log file")

// lostRemarks are the remarks with which a broker reports a lost half message. The response code is not enough, because
// temporary failures have the same code.
var lostRemarks = []string{
	"Find prepared transaction message failed", "The producer group wrong",
	"The transaction state table offset wrong", "The commit log offset wrong",
}

// sendDecision sends a decision to the broker at address.
//
// The broker identifies the half message only by its offsets. If it has lost the end of its log, it reuses those
// offsets, and the decision could hit another message. So sendDecision first reads the message at the offset and checks its
// ID. The check is skipped if the broker does not let the producer read messages.
func (b *brokers) sendDecision(ctx context.Context, address string, sent *sendResult, fields map[string]string) error {
	viewFields := map[string]string{"topic": fields["topic"], "offset": fields["commitLogOffset"]}
	response, err := b.Call(ctx, address, codeViewMessage, viewFields)
	if err != nil {
		return err
	}
	idIsUnique := sent.OffsetMsgID != "" // Without OffsetMsgID, MsgID is derived from the offset and is not unique.
	messageRead := response.Code == codeSuccess && len(response.Body) > 0
	if idIsUnique && messageRead && !bytes.Contains(response.Body, []byte(sent.MsgID)) {
		return fmt.Errorf("%w: %s has another one in its place", errMessageLost, address)
	}

	response, err = b.Call(ctx, address, codeEndTransaction, fields)
	if err != nil {
		return err
	}
	if response.Code == codeTooLate {
		// Send the decision again, marked as the reply to a check-back.
		fields["fromTransactionCheck"] = "true"
		response, err = b.Call(ctx, address, codeEndTransaction, fields)
		if err != nil {
			return err
		}
	}
	if response.Code == codeSuccess {
		return nil
	}

	err = fmt.Errorf("the broker %s answers %d: %s", sent.MessageQueue.BrokerName, response.Code, response.Remark)
	if slices.Contains(lostRemarks, response.Remark) {
		return fmt.Errorf("%w: %w", errMessageLost, err)
	}
	return err
}

// findMaster asks the name servers for the address of the named broker's current master.
func (b *brokers) findMaster(ctx context.Context, topic, broker string) (address string, err error) {
	for masters, routeErr := range b.Routes(ctx, topic) {
		if address := masters[broker].Address; address != "" {
			return address, nil
		}
		err = errors.Join(err, routeErr)
	}
	return "", errors.Join(err, fmt.Errorf("no name server knows a master of the broker %s", broker))
}
