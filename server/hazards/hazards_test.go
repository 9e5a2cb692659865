package hazards

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestAFloodIsCountedAndAgesOut(t *testing.T) {
	var log strings.Builder
	now := time.Now()
	r := New(slog.New(slog.NewTextHandler(&log, nil)), func() time.Time { return now })
	for i := range 100 {
		r.Add("shop", ext.Hazard{Kind: ext.HazardLateWrite, XID: fmt.Sprint(i)}, 2)
	}
	require.Equal(t, hazard.Examples, strings.Count(log.String(), "\n"))
	now = now.Add(time.Minute)
	r.Add("shop", ext.Hazard{Kind: ext.HazardLateWrite, XID: "last"}, 1)
	require.Contains(t, log.String(), "count=191 application=shop")
	found := r.Recent()[0]
	require.True(t, found.Active)
	require.EqualValues(t, 201, found.Count)
	require.Len(t, found.Examples, hazard.Examples)
	require.Equal(t, "last", found.Examples[0].XID)
	require.Equal(t, "99", found.Examples[1].XID)

	now = now.Add(activeFor)
	require.False(t, r.Recent()[0].Active)
	now = now.Add(exampleRetention)
	require.Empty(t, r.Recent())
	require.EqualValues(t, 201, r.Total(ext.HazardLateWrite))
}

func TestClientsCannotGrowTheRecord(t *testing.T) {
	r := New(slog.New(slog.DiscardHandler), time.Now)
	long := strings.Repeat("桥", 10_000)
	for i := range 20 {
		r.Add(long, ext.Hazard{Kind: ext.HazardKind(fmt.Sprint("future-", i)), XID: long, Cause: long}, 1)
	}
	require.Len(t, r.Recent(), 1)
	require.EqualValues(t, 20, r.Total(ext.HazardOther))
	require.Contains(t, r.Recent()[0].Examples[0].Cause, "future-")
	require.Less(t, len(fmt.Sprint(r.Recent())), 10_000)
}

func TestWhatAHazardConcernsIsBounded(t *testing.T) {
	r := New(slog.New(slog.DiscardHandler), time.Now)
	long := strings.Repeat("桥", 10_000)
	r.Add("shop", ext.Hazard{Kind: ext.HazardRefused, BusinessKey: long, Service: long, Call: long, Table: long}, 1)
	require.Less(t, len(fmt.Sprint(r.Recent()[0].Examples)), 1000)
}

func TestARefusalOrASuspicionIsNoProblem(t *testing.T) {
	for kind, active := range map[ext.HazardKind]bool{
		ext.HazardOrphan: true, ext.HazardLostBranch.WhenRefused(): true, ext.HazardOrphan.WhenRefused(): false, ext.HazardEarlyReply: false,
		ext.HazardTwoCoordinators: false,
	} {
		r := New(slog.New(slog.DiscardHandler), time.Now)
		r.Add("shop", ext.Hazard{Kind: kind}, 1)
		require.Equal(t, active, r.Recent()[0].Active, kind)
	}
}
