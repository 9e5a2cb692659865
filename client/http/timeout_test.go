package http_test

import (
	"context"
	nethttp "net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

func TestACallCarriesItsTimeout(t *testing.T) {
	received := make(chan string, 1)
	address := listen(t, nethttp.HandlerFunc(func(_ nethttp.ResponseWriter, r *nethttp.Request) { received <- r.Header.Get(carry.KeyCall) }))
	sentBy := func(ctx context.Context, c *nethttp.Client) time.Duration {
		r, err := nethttp.NewRequestWithContext(ctx, nethttp.MethodPut, address, nil)
		require.NoError(t, err)
		response, err := c.Do(r)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		_, text, found := strings.Cut(<-received, ";timeout=")
		if !found {
			return 0
		}
		millis, err := strconv.Atoi(text)
		require.NoError(t, err)
		return time.Duration(millis) * time.Millisecond
	}
	within := func(ctx context.Context, d time.Duration) context.Context {
		ctx, cancel := context.WithTimeout(ctx, d)
		t.Cleanup(cancel)
		return ctx
	}
	const x, slack = "timeouts:8091:1", float64(10 * time.Minute)
	defer inflight.Open(x).Close()
	initiator := xid.NewContext(t.Context(), x)
	handler, _ := carrytest.Begin(t, false)
	plain := &nethttp.Client{Transport: ours}
	impatient := &nethttp.Client{Transport: through(&nethttp.Transport{ResponseHeaderTimeout: 2 * time.Hour, DisableKeepAlives: true})}

	assert.Equal(t, 24*time.Hour, sentBy(initiator, plain))
	assert.Equal(t, 24*time.Hour, sentBy(within(initiator, 48*time.Hour), plain))
	assert.Zero(t, sentBy(handler, plain), "the handler's own caller may give up at any time")
	assert.InDelta(t, time.Hour, sentBy(within(handler, time.Hour), impatient), slack)
	assert.Equal(t, 2*time.Hour, sentBy(within(handler, 3*time.Hour), impatient))
	assert.Equal(t, 2*time.Hour, sentBy(handler, impatient))
	assert.InDelta(t, time.Hour, sentBy(handler, &nethttp.Client{Transport: ours, Timeout: time.Hour}), slack)
	assert.Equal(t, 2*time.Hour, sentBy(initiator, &nethttp.Client{Transport: through(impatient.Transport)}), "nested transports")
}

// A load balancer between two transports changes the call's name, so only the header shows that it is the same call.
func TestNestedTransportsWithATimeoutMakeOneCall(t *testing.T) {
	ctx, tx := carrytest.Begin(t, true)
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	address := listen(t, joined(handle(tx.Write, "ok")))
	balancer := roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
		r = r.Clone(r.Context())
		r.URL.Host = strings.TrimPrefix(address, "http://")
		return ours.RoundTrip(r)
	})
	require.NoError(t, put(through(balancer), "http://stock")(carry.RequireReceipt(ctx)))
	assert.Equal(t, "known", tx.Branches())
}

// Unlike Dubbo, HTTP cancels the handler's context when its caller gives up, and that ends the wait for rows.
func TestAnAbandonedHandlerStopsWaitingForRows(t *testing.T) {
	l := openLedger(t, "AT", true)
	require.NoError(t, l.add(datasource.AllowLocal(t.Context())))
	remove := func(ctx context.Context) error {
		_, err := l.db.ExecContext(ctx, "DELETE FROM entry WHERE id = 1")
		return err
	}
	holder, err := l.app.TM().Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	require.NoError(t, remove(xid.NewContext(t.Context(), holder.XID())))

	require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		calling, giveUp := context.WithCancel(ctx)
		defer giveUp()
		attempt := make(chan error, 1)
		assert.Error(t, put(ours, listen(t, joined(func(_ nethttp.ResponseWriter, r *nethttp.Request) {
			time.AfterFunc(50*time.Millisecond, giveUp) // If the statement takes longer to start waiting, the test proves less.
			attempt <- remove(r.Context())
		})))(calling))
		assert.ErrorIs(t, <-attempt, context.Canceled)
		return holder.Rollback(ctx)
	}))
	l.requireEntries(t, 1)
}
