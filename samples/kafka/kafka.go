package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/qiao-tx/qiao/outbox"
)

// This file connects Qiao's outbox and inbox to Kafka. The outbox is a table that
// holds messages until their transaction has committed, and a relay then sends them,
// possibly more than once. The inbox is a table in the consumer's database that
// records the ids of applied messages, so that duplicates are skipped.

// idHeader is the Kafka header that carries outbox.Message.ID, by which the consumer detects duplicates. The offset
// cannot serve that purpose, because a message gets a new offset when a relay sends it again.
const idHeader = "message-id"

// sender returns a function for outbox.Setup that publishes messages to Kafka. It relies on two defaults of
// the Kafka client: the client waits for all in-sync replicas, and it partitions by key.
func sender(producer *kgo.Client) func(context.Context, []outbox.Message) error {
	return func(ctx context.Context, messages []outbox.Message) error {
		for _, records := range rounds(messages) {
			err := producer.ProduceSync(ctx, records...).FirstErr()
			if errors.Is(err, kerr.MessageTooLarge) {
				return fmt.Errorf("%w: %w", outbox.ErrRefused, err)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// rounds splits messages into batches that are sent one after another. A key occurs at most once in a batch, so a
// message cannot overtake an earlier message with the same key that has failed. For example, messages with the keys a,
// a, b are sent as [a b] and then [a].
func rounds(messages []outbox.Message) (batches [][]*kgo.Record) {
	countByKey := map[string]int{}
	for _, m := range messages {
		r := &kgo.Record{Topic: m.Topic, Value: m.Body, Headers: []kgo.RecordHeader{{Key: idHeader, Value: []byte(m.ID)}}}
		for name, value := range m.Headers {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
		round := countByKey[m.Key]
		if m.Key != "" {
			r.Key = []byte(m.Key)
			countByKey[m.Key]++
		}
		if round == len(batches) {
			batches = append(batches, nil)
		}
		batches[round] = append(batches[round], r)
	}
	return batches
}

// consume polls for records, applies each record through the inbox, and then commits the offsets. The client must have
// been created with kgo.DisableAutoCommit.
//
// After an error, close the client. A new client starts at the committed offsets, and the inbox skips the records that
// were already applied.
func consume(ctx context.Context, consumer *kgo.Client, inbox *outbox.Inbox, work func(*sql.Tx, *kgo.Record) error) error {
	fetches := consumer.PollFetches(ctx)
	if err := fetches.Err(); err != nil {
		return err
	}
	for _, r := range fetches.Records() {
		if _, err := inbox.Apply(ctx, messageID(r), func(tx *sql.Tx) error { return work(tx, r) }); err != nil {
			return err
		}
	}
	return consumer.CommitUncommittedOffsets(ctx)
}

// messageID returns the ID by which the inbox detects duplicates of a record. Normally that is the value of idHeader. A
// record from another producer has no such header, so its position in the topic is used. The position detects a
// redelivery by Kafka, but not a message that the producer has sent twice.
func messageID(r *kgo.Record) string {
	for _, h := range r.Headers {
		if h.Key == idHeader && len(h.Value) > 0 {
			return string(h.Value)
		}
	}
	// The timestamp is included because offsets repeat when a topic is deleted and created again.
	return fmt.Sprintf("%s/%d/%d/%d", r.Topic, r.Partition, r.Offset, r.Timestamp.UnixMilli())
}
