package remoting

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

const (
	rebalanceInterval = 250 * time.Millisecond
	// handover is how long a member waits before it reads a queue that it was assigned. By then the previous reader has
	// seen the same list of members and has stopped, unless it stalls.
	handover = 3 * rebalanceInterval
)

// Share divides the topic's queues among the members of a consumer group, and receives from this member's until ctx
// ends. An offset is committed on delivery, not after processing, so a change of members rarely repeats a message.
func (t *Topic) Share(ctx context.Context, s Subscription) {
	id := "qiao@" + rand.Text()
	t.eachBroker(ctx, func(ctx context.Context, b Broker) {
		// The broker counts a member for as long as the connection of its heartbeats is open.
		membership := New(nil, t.client.credentials, nil, t.client.timeout)
		membership.dial = t.client.dial
		defer membership.Close()
		running := workers[int]{}
		defer running.set(ctx, nil, nil)
		for ok := true; ok; ok = sleep.For(ctx, rebalanceInterval) == nil {
			members, err := queue{membership, b, t.name, 0}.join(ctx, s, id)
			if err != nil {
				t.warn(ctx, fmt.Errorf("join the consumer group %s (it must exist): %w", s.Group, err))
				continue
			}
			running.set(ctx, assigned(b, members, id), func(ctx context.Context, n int) {
				t.readShared(ctx, &reader{queue: queue{t.client, b, t.name, n}, Subscription: s, shared: true})
			})
		}
	})
}

func (t *Topic) readShared(ctx context.Context, r *reader) {
	if sleep.For(ctx, handover) != nil {
		return
	}
	if t.read(ctx, r); r.started {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		// If this fails, the next reader may repeat the last pull.
		_, _ = r.call(ctx, codeCommit, fields{"consumerGroup": r.Group, "commitOffset": fmt.Sprint(r.offset)}, nil)
	}
}

// assigned returns the queues of member id. Brokers start at different members, for groups larger than their queues.
func assigned(b Broker, members []string, id string) (queues []int) {
	slices.Sort(members)
	members = slices.Compact(members) // one that has reconnected may be listed twice
	first := int(crc32.ChecksumIEEE([]byte(b.id())) >> 16)
	for n := range b.readQueues {
		if len(members) > 0 && members[(first+n)%len(members)] == id {
			queues = append(queues, n)
		}
	}
	return queues
}

// join sends a heartbeat, and returns the group's members.
func (q queue) join(ctx context.Context, s Subscription, id string) ([]string, error) {
	type object = map[string]any
	heartbeat, err := json.Marshal(object{"clientID": id, "consumerDataSet": []object{{
		"groupName": s.Group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
		"consumeFromWhere":    "CONSUME_FROM_TIMESTAMP",
		"subscriptionDataSet": []object{{"topic": q.topic, "subString": s.Tags, "expressionType": "TAG", "subVersion": 0}},
	}}})
	if err != nil {
		return nil, err
	}
	if _, err := q.call(ctx, codeHeartbeat, fields{}, heartbeat); err != nil {
		return nil, err
	}
	answer, err := q.call(ctx, codeMembers, fields{"consumerGroup": s.Group}, nil)
	if err != nil {
		return nil, err
	}
	var list struct{ ConsumerIDList []string }
	err = json.Unmarshal(answer.Body, &list)
	return list.ConsumerIDList, err
}
