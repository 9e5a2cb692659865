package backlog_test

import (
	"bytes"
	"context"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/backlog"
)

func newFailures(t *testing.T, expiry time.Duration) (*backlog.Failures, *bytes.Buffer) {
	var log bytes.Buffer
	f := backlog.NewFailures(backlog.PhaseTwo, slog.New(slog.NewTextHandler(&log, nil)), expiry)
	t.Cleanup(f.Clear)
	return f, &log
}

func TestALastingFailureIsLoggedInSummary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, log := newFailures(t, 0)
		began := time.Now()
		for range 24 * 60 {
			for id := range 30 {
				f.Failed(t.Context(), "stock", strconv.Itoa(id), "commit failed", "branch", id)
			}
			time.Sleep(time.Minute)
		}
		assert.Equal(t, []backlog.Sample{{Kind: backlog.PhaseTwo, Resource: "stock", Size: 30, Oldest: began}}, backlog.Collect(t.Context()))
		assert.InDelta(t, 5+31, strings.Count(log.String(), "\n"), 2, "five details, and summaries up to an hour apart")
		assert.Contains(t, log.String(), "failing=30 for=1m0s omitted=25")

		for id := range 30 {
			f.Done(t.Context(), "stock", strconv.Itoa(id))
		}
		assert.Empty(t, backlog.Collect(t.Context()))
		assert.Equal(t, 1, strings.Count(log.String(), "the failures have ended"))
	})
}

func TestSeparateFailuresAreEachLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, log := newFailures(t, 0)
		for id := range 20 {
			f.Failed(t.Context(), "stock", strconv.Itoa(id), "commit failed")
			f.Done(t.Context(), "stock", strconv.Itoa(id))
			time.Sleep(time.Minute)
		}
		assert.Equal(t, 20, strings.Count(log.String(), "\n"))
		assert.NotContains(t, log.String(), "failing=")
	})
}

func TestAnItemThatStopsFailingExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newFailures(t, time.Minute)
		f.Failed(t.Context(), "stock", "finished elsewhere", "commit failed")
		time.Sleep(time.Minute)
		second := time.Now()
		f.Failed(t.Context(), "stock", "still failing", "commit failed")
		time.Sleep(time.Second)
		assert.Equal(t, []backlog.Sample{{Kind: backlog.PhaseTwo, Resource: "stock", Size: 1, Oldest: second}}, backlog.Collect(t.Context()))
	})
}

func TestSourcesOfOneResourceAddUp(t *testing.T) {
	oldest := time.Unix(100, 0)
	for _, s := range []backlog.Sample{{Size: 2, Oldest: oldest.Add(time.Hour)}, {}, {Size: 3, Oldest: oldest}} {
		s.Kind = backlog.Outbox
		t.Cleanup(backlog.Observe(func(context.Context) []backlog.Sample { return []backlog.Sample{s} }))
	}
	assert.Equal(t, []backlog.Sample{{Kind: backlog.Outbox, Size: 5, Oldest: oldest}}, backlog.Collect(t.Context()))
}
