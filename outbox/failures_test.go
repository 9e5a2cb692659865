package outbox

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func sqliteRig(t *testing.T) *rig { return newRig(t, "sqlite", testenv.SQLite(t)) }

// failBad makes the broker fail messages whose topic begins with "bad". Each failed call advances the clock by after.
func (g *rig) failBad(cause error, after time.Duration) {
	g.broker = func(m Message) error {
		if !strings.HasPrefix(m.Topic, "bad") {
			return nil
		}
		g.now = g.now.Add(after)
		return cause
	}
}

func TestMessagesThatFailHardlyDelayOthers(t *testing.T) {
	for name, c := range map[string]struct {
		messages, topics int
		cause            error
		delay            time.Duration
	}{
		"refused":     {100, 1, ErrRefused, 0},
		"one topic":   {40, 1, errBroker, time.Second},
		"many pages":  {600, 1, errBroker, time.Second},
		"many topics": {80, 40, errBroker, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			g := sqliteRig(t)
			g.failBad(c.cause, 0)
			g.fill(c.messages, func(i int) Message { return Message{Topic: fmt.Sprint("bad", i%c.topics), Key: fmt.Sprint(i)} })
			g.put(Message{ID: "first", Topic: "good"})
			require.LessOrEqual(t, g.await(1), c.delay)
			g.relay.cfg.Poll = time.Second
			g.idle(time.Minute)
			g.put(Message{ID: "second", Topic: "good"})
			require.LessOrEqual(t, g.await(2), c.delay, "it does not wait for the pause before a retry")
			require.Equal(t, []string{"first", "second"}, g.sent)
		})
	}
}

func TestARefusedMessageHoldsUpOnlyItsKey(t *testing.T) {
	onAll(t, func(g *rig) {
		g.failBad(ErrRefused, 0)
		g.put(Message{ID: "created", Topic: "bad", Key: "7"}, Message{ID: "paid", Topic: "good", Key: "7"},
			Message{ID: "no key", Topic: "bad"}, Message{ID: "other key", Topic: "good", Key: "8"}, Message{ID: "also no key", Topic: "good"})
		g.idle(time.Second)
		g.relay.queue = queue{} // as after a restart
		g.put(Message{ID: "cancelled", Topic: "good", Key: "7"})
		g.idle(time.Second)
		require.Equal(g, []string{"other key", "also no key"}, g.sent)

		g.failBad(nil, 0)
		_, err := g.Retry(g.Context(), "created")
		require.NoError(g, err)
		g.await(5)
		require.Equal(g, []string{"created", "paid", "cancelled"}, g.sent[2:])
	})
}

func TestAMessageThatIsSetAsideAfterTheSnapshotIsNotOvertaken(t *testing.T) {
	g := sqliteRig(t)
	g.put(Message{ID: "first", Topic: "t"}, Message{ID: "created", Topic: "t", Key: "7"}, Message{ID: "cancelled", Topic: "t", Key: "7"})
	g.relay.batchSize = 1
	g.await(1)
	g.exec(g.pool.DB, "UPDATE qiao_outbox SET set_aside = 1 WHERE message_id = 'created'")
	g.idle(time.Second)
	require.Equal(t, []string{"first"}, g.sent)
}

func TestAKeyKeepsItsOrderAcrossTopics(t *testing.T) {
	g := sqliteRig(t)
	g.failBad(errBroker, 0)
	g.put(Message{Topic: "bad"}, Message{ID: "1", Topic: "bad", Key: "k"}, Message{ID: "2", Topic: "good", Key: "k"})
	g.idle(10 * time.Second)
	require.Empty(t, g.sent)
	g.failBad(nil, 0)
	g.await(3)
	require.Less(t, slices.Index(g.sent, "1"), slices.Index(g.sent, "2"))
}

func TestATopicThatIsSlowToFailIsSeldomTried(t *testing.T) {
	g := sqliteRig(t)
	g.failBad(errBroker, 2*time.Second)
	g.fill(40, func(int) Message { return Message{Topic: "bad"} })
	g.fill(400, func(int) Message { return Message{Topic: "good"} })
	require.Less(t, g.await(400), 10*time.Second)
}

// Traffic for another topic makes the relay retry failed messages constantly. These retries must not starve a good
// message in the failing topic.
func TestRetriesDoNotStarveTheirTopic(t *testing.T) {
	g := sqliteRig(t)
	g.broker = func(m Message) error {
		if m.ID == "poison" {
			return errBroker
		}
		return nil
	}
	g.fill(40, func(int) Message { return Message{ID: "poison", Topic: "a"} })
	g.put(Message{ID: "sound", Topic: "a"})
	for began := g.now; !slices.Contains(g.sent, "sound"); g.idle(time.Second / 4) {
		require.Less(t, g.now.Sub(began), 50*time.Second)
		g.put(Message{Topic: "b"})
	}
}

func TestAnOutageIsProbedOnceASecond(t *testing.T) {
	g := sqliteRig(t)
	calls := 0
	g.broker = func(Message) error { calls++; return errBroker }
	g.relay.cfg.Attempts = 1
	g.fill(200, func(i int) Message { return Message{Topic: fmt.Sprint(i % 5)} })
	g.idle(time.Minute)
	require.InDelta(t, 60, calls, 10)
	g.failBad(nil, 0)
	require.Less(t, g.await(200), 2*time.Second, "and nothing was set aside")
}

// While the broker is down, the backlog may grow too large for memory, so the relay must read only a part of it.
func TestALongBacklogIsNotReadWhole(t *testing.T) {
	g := sqliteRig(t)
	g.failBad(errBroker, 0)
	defer func(n int) { maxLookahead = n }(maxLookahead)
	maxLookahead = 200
	g.fill(1000, func(int) Message { return Message{Topic: "bad", Key: "k"} })
	g.idle(5 * time.Second)
	require.Len(t, g.relay.queue.entries, maxLookahead+g.relay.minSnapshotRows)
	g.failBad(nil, 0)
	g.await(1000)
}

// A message that always fails is due again after each pause of the relay. It must not keep another failed message from
// being retried.
func TestMessagesThatHaveFailedTakeTurns(t *testing.T) {
	g := sqliteRig(t)
	g.put(Message{Topic: "bad"}, Message{Topic: "good"})
	calls := 0
	g.broker = func(m Message) error {
		calls++
		if calls > 6 && m.Topic == "good" {
			return nil
		}
		return errBroker
	}
	g.await(1)
	require.Less(t, calls, 10)
}
