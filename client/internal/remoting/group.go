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
	// handoverDelay is how long a member waits before it reads a newly assigned queue. By then the queue's previous
	// reader has seen the same list of members and has stopped, unless its process is stalled.
	handoverDelay = 3 * rebalanceInterval
)

// Share joins the consumer group s.Group and receives messages until ctx ends. The topic's queues are divided among the
// group's members, and this process reads only the queues assigned to it.
//
// An offset is committed when a message is delivered, not when it has been processed. So a change of membership rarely
// causes a message to be delivered twice.
func (t *Topic) Share(ctx context.Context, s Subscription) {
	memberID := "qiao@" + rand.Text()
	t.eachBroker(ctx, func(ctx context.Context, b Broker) {
		// The broker keeps a member in the group for as long as the connection that carries its heartbeats is open. So
		// heartbeats use a separate client, which is closed to leave the group.
		membership := New(nil, t.client.credentials, nil, t.client.timeout)
		membership.dial = t.client.dial
		defer membership.Close()

		running := workers[int]{}
		defer running.stopAll(ctx)
		readQueue := func(ctx context.Context, queueID int) {
			t.readShared(ctx, &reader{queue: queue{t.client, b, t.name, queueID}, Subscription: s, shared: true})
		}
		for {
			members, err := queue{membership, b, t.name, 0}.join(ctx, s, memberID)
			if err != nil {
				t.warn(ctx, fmt.Errorf("join the consumer group %s (it must exist): %w", s.Group, err))
			} else {
				running.reconcile(ctx, assignedQueues(b, members, memberID), readQueue)
			}
			if sleep.For(ctx, rebalanceInterval) != nil {
				return
			}
		}
	})
}

// readShared waits for the handover, reads an assigned queue until ctx ends, and then commits the final offset.
func (t *Topic) readShared(ctx context.Context, r *reader) {
	if sleep.For(ctx, handoverDelay) != nil {
		return
	}
	t.read(ctx, r)
	if !r.started {
		return
	}

	commitCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	// If the commit fails, the queue's next reader may receive the messages of the last pull again.
	_, _ = r.call(commitCtx, codeCommit, fields{"consumerGroup": r.Group, "commitOffset": fmt.Sprint(r.offset)}, nil)
}

// assignedQueues returns the IDs of the queues on broker b that belong to the member memberID. Queues are assigned
// round-robin to the sorted members. The first member depends on a hash of the broker, so that the load is spread even
// if the group has more members than a broker has queues.
func assignedQueues(b Broker, members []string, memberID string) (queues []int) {
	slices.Sort(members)
	members = slices.Compact(members) // A member that has reconnected may be listed twice.
	first := int(crc32.ChecksumIEEE([]byte(b.id())) >> 16)
	for n := range b.readQueues {
		if len(members) > 0 && members[(first+n)%len(members)] == memberID {
			queues = append(queues, n)
		}
	}
	return queues
}

// join sends a heartbeat, which adds memberID to the consumer group or keeps it there. It returns the IDs of all
// members.
func (q queue) join(ctx context.Context, s Subscription, memberID string) ([]string, error) {
	type object = map[string]any
	subscription := object{"topic": q.topic, "subString": s.Tags, "expressionType": "TAG", "subVersion": 0}
	consumer := object{
		"groupName":           s.Group,
		"consumeType":         "CONSUME_PASSIVELY",
		"messageModel":        "CLUSTERING",
		"consumeFromWhere":    "CONSUME_FROM_TIMESTAMP",
		"subscriptionDataSet": []object{subscription},
	}
	heartbeat, err := json.Marshal(object{"clientID": memberID, "consumerDataSet": []object{consumer}})
	if err != nil {
		return nil, err
	}
	if _, err := q.call(ctx, codeHeartbeat, fields{}, heartbeat); err != nil {
		return nil, err
	}

	response, err := q.call(ctx, codeMembers, fields{"consumerGroup": s.Group}, nil)
	if err != nil {
		return nil, err
	}
	var list struct{ ConsumerIDList []string }
	err = json.Unmarshal(response.Body, &list)
	return list.ConsumerIDList, err
}
