package history

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

func (b *testHistory) rollBack(id int, at int64, name, cause string) {
	s := storage.State{Global: storage.Global{Name: name, BeganAt: at - 5, Labels: storage.Labels("").With(storage.LabelCause, cause)}}
	b.Finished(&s, &storage.Batch{XID: fmt.Sprint("tc:1:", id), At: at, Finish: &storage.Tombstone{Outcome: protocol.StatusRollbacked}})
}

func (b *testHistory) lastHour(budget time.Duration) operator.Rollbacks {
	r, err := b.Rollbacks(b.t.Context(), time.Now().Add(-time.Hour), budget)
	require.NoError(b.t, err)
	return r
}

func TestMessagesThatDifferInIDsAreOneCause(t *testing.T) {
	trace := func(line string) string {
		return strings.Repeat("at shop.Order.place:"+line+"\n", 99)[:protocol.MaxCause]
	}
	known := map[string]string{}
	for _, group := range [][]string{
		{""},
		{"17", "404"},
		{"order A7 lacks 2.50", "order B12 lacks -30"},
		{"order A7 is locked"},
		{"order 1: status 402", "order 503: status 402"},
		{"order 1: status 503"},
		{"pay: HTTP code: 402"},
		{"pay: HTTP code: 503"},
		{"unknown coupon code 81234567", "unknown coupon code X7Z"},
		{"no user 3f2b8c1e-beef-4a6d-9c1b-0e5f7a2d4c68", "no user abcdefab-11aa-4bbb-abcd-123456789012"},
		{"rows stock:1,2,3 are held by 10.0.0.1:8091:77 for 1m2.5s", "rows stock:9 are held by [::1]:8091:5 for 30µs"},
		{"dial stock-v2:8080: refused"},
		{"dial pay-v2:8080: refused"},
		{"订单17库存不足", "订单2048库存不足"},
		{"订单17余额不足"},
		{trace("7"), trace("1234")},
	} {
		id := causeID(group[0])
		require.NotContains(t, known, id, group[0])
		known[id] = group[0]
		for _, message := range group {
			require.Equal(t, id, causeID(message), message)
		}
	}
}

func TestRollbacksAreCountedOnceAndFoundByCause(t *testing.T) {
	b := newTestHistory(t)
	at := ago(30 * time.Minute)
	b.rollBack(99, ago(61*time.Minute), "old", "card 99 was declined")
	b.finish(1, 99, at)
	for range 2 { // Record everything twice, as after a replay of the log.
		for i := range 5 {
			b.rollBack(i, at+int64(i), fmt.Sprint("pay", i), fmt.Sprintf("card %d was declined", i))
		}
		b.rollBack(5, at+1, "buy", "cannot reach "+secretDatabase)
		b.rollBack(6, at, "java", "")
		b.flush(false)
	}
	b.restart()
	r := b.lastHour(day)
	require.Equal(t, 7, r.Total)
	require.False(t, r.Partial)
	require.Len(t, r.Causes, 3)
	require.Equal(t, operator.RollbackCause{
		ID: r.Causes[0].ID, Count: 5, Names: []string{"pay0", "pay1", "pay2"}, MoreNames: true,
		XID: "tc:1:4", Ended: utc(at + 4), Message: "card 4 was declined",
	}, r.Causes[0])
	require.Equal(t, "cannot reach mysql://***@db/shop", r.Causes[1].Message)
	for _, c := range r.Causes {
		require.Len(t, b.all(operator.HistoryFilter{CauseID: c.ID, Since: r.Since}).Items, c.Count, c.Message)
	}
}

func TestASummaryOfRollbacksIsBounded(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Minute)
	b.finish(1, 99, at)
	require.True(t, b.lastHour(-1).Partial, "its time is over")

	const all = maxSummarized + 5000
	for i := range all {
		cause := "sold out"
		if i%2 == 0 { // Give each of these rollbacks a different cause.
			cause = strings.Map(func(digit rune) rune { return digit - '0' + 'k' }, fmt.Sprint(i))
		}
		b.rollBack(i, at+int64(i/10), "buy", cause)
	}
	r := b.lastHour(day)
	require.True(t, r.Partial)
	require.GreaterOrEqual(t, r.Total, maxSummarized)
	require.Less(t, r.Total, all)
	require.Len(t, r.Causes, listedCauses)
	require.InDelta(t, r.Total/2, r.Causes[0].Count, 1)
	require.Equal(t, fmt.Sprint("tc:1:", all-1), r.Causes[0].XID)
}
