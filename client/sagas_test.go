package client_test

import (
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

const day = 24 * time.Hour

// startLongTimeoutTC starts a node that confirms long timeouts.
func startLongTimeoutTC(t *testing.T) *fakeTC {
	tc := startTC(t)
	tc.on(func(r rpc.Request) (answer, bool) {
		a := tc.succeed(r)
		if m, ok := r.Message.(*protocol.GlobalBegin); ok {
			a.head = ext.Begun{Timeout: ext.ParseBegin(r.Head).LongTimeout(m.TimeoutMillis)}.Head()
		}
		return a, true
	})
	return tc
}

func TestASagasTimeoutNeverWraps(t *testing.T) {
	for _, test := range []struct {
		timeout time.Duration
		body    int32
		head    string
	}{
		{0, 0, ""},
		{time.Microsecond, 1, ""},
		{time.Minute, 60_000, ""},
		{ext.MaxSeataTimeout, math.MaxInt32, ""},
		{ext.MaxSeataTimeout + 1, math.MaxInt32, "2147483648"},
		{30 * day, math.MaxInt32, "2592000000"},
		{365 * day, math.MaxInt32, "31536000000"},
		{math.MaxInt64, math.MaxInt32, "315619200000"},
		{-30 * day, math.MinInt32, ""},
	} {
		tc := startLongTimeoutTC(t)
		_, err := open(t, client.Config{}, tc).Saga().Begin(t.Context(), "order", test.timeout)
		require.NoError(t, err)
		begin := requests[*protocol.GlobalBegin](tc)[0]
		require.Equal(t, test.body, begin.Message.(*protocol.GlobalBegin).TimeoutMillis, test.timeout)
		require.Equal(t, test.head, begin.Head[protocol.HeadTimeout], test.timeout)
	}
}

func TestAShortenedTimeoutIsLoggedOnce(t *testing.T) {
	current, java := startLongTimeoutTC, startJavaTC
	for name, test := range map[string]struct {
		start   func(*testing.T) *fakeTC
		timeout time.Duration
		warning string
	}{
		"ten years":     {current, ext.MaxTimeout, ""},
		"never":         {current, math.MaxInt64, "at most ten years"},
		"Java, 24 days": {java, 24 * day, ""},
		"Java":          {java, 30 * day, "at most 24.8 days"},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
			c := open(t, client.Config{Logger: logger}, test.start(t))
			for range 3 {
				_, err := c.Saga().Begin(t.Context(), "order", test.timeout)
				require.NoError(t, err)
			}
			require.NoError(t, c.Close(t.Context()))
			require.Equal(t, min(len(test.warning), 1), strings.Count(log.String(), "holds time-outs"), log.String())
			require.Contains(t, log.String(), test.warning)
		})
	}
}

func TestALongTimeoutGoesToANodeThatHoldsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		java := startJavaTC(t)
		current := startLongTimeoutTC(t)
		c := open(t, client.Config{}, java, current)
		synctest.Wait() // wait until both nodes are connected
		for range 30 {
			_, err := c.Saga().Begin(t.Context(), "order", 30*day)
			require.NoError(t, err)
		}
		require.Len(t, requests[*protocol.GlobalBegin](current), 30)
	})
}
