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

// idHeader carries Message.ID. An offset would not do: a relay that sends a message again gives it a new one.
const idHeader = "message-id"

// sender returns the Send of a relay. By default the client waits for all in-sync replicas, and partitions by key.
func sender(producer *kgo.Client) func(context.Context, []outbox.Message) error {
	return func(ctx context.Context, messages []outbox.Message) error {
		for _, records := range rounds(messages) {
			if err := producer.ProduceSync(ctx, records...).FirstErr(); errors.Is(err, kerr.MessageTooLarge) {
				return fmt.Errorf("%w: %w", outbox.ErrRefused, err)
			} else if err != nil {
				return err
			}
		}
		return nil
	}
}

// rounds divides messages so that each round has a key at most once. None can then overtake one that fails.
func rounds(messages []outbox.Message) (all [][]*kgo.Record) {
	earlier := map[string]int{}
	for _, m := range messages {
		r := &kgo.Record{Topic: m.Topic, Value: m.Body, Headers: []kgo.RecordHeader{{Key: idHeader, Value: []byte(m.ID)}}}
		for name, value := range m.Headers {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
		round := earlier[m.Key]
		if m.Key != "" {
			r.Key = []byte(m.Key)
			earlier[m.Key]++
		}
		if round == len(all) {
			all = append(all, nil)
		}
		all[round] = append(all[round], r)
	}
	return all
}

// consume applies the next records, and then commits their offsets. The client needs kgo.DisableAutoCommit. After an
// error, close it: the next one begins at the committed offsets, and the inbox skips what was applied.
func consume(ctx context.Context, consumer *kgo.Client, box *outbox.Inbox, work func(*sql.Tx, *kgo.Record) error) error {
	fetches := consumer.PollFetches(ctx)
	if err := fetches.Err(); err != nil {
		return err
	}
	for _, r := range fetches.Records() {
		if _, err := box.Apply(ctx, messageID(r), func(tx *sql.Tx) error { return work(tx, r) }); err != nil {
			return err
		}
	}
	return consumer.CommitUncommittedOffsets(ctx)
}

// messageID falls back to the position of a record from another producer. That covers redeliveries, but not resends.
func messageID(r *kgo.Record) string {
	for _, h := range r.Headers {
		if h.Key == idHeader && len(h.Value) > 0 {
			return string(h.Value)
		}
	}
	// The time tells the record from one at the same offset of a topic that was deleted and created again.
	return fmt.Sprintf("%s/%d/%d/%d", r.Topic, r.Partition, r.Offset, r.Timestamp.UnixMilli())
}
