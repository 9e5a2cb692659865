package inflight_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestTheLimitOfALockWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := func(timeout time.Duration) (*inflight.CallerTimeout, func()) {
			ctx, end := inflight.WithCallerTimeout(t.Context(), time.Now().Add(timeout))
			return inflight.CallerTimeoutOf(ctx), end
		}
		assert.Equal(t, time.Hour, inflight.CallerTimeoutOf(t.Context()).LimitWait(time.Hour))

		long, end := start(10 * time.Second)
		assert.Equal(t, 9750*time.Millisecond, long.LimitWait(time.Hour))
		assert.Equal(t, 3*time.Second, long.LimitWait(3*time.Second))
		end()
		assert.Equal(t, time.Hour, long.LimitWait(time.Hour), "the handler has returned")

		short, _ := start(time.Second)
		assert.Equal(t, 800*time.Millisecond, short.LimitWait(time.Hour))
		assert.False(t, short.Imminent())
		time.Sleep(900 * time.Millisecond)
		assert.Zero(t, short.LimitWait(time.Hour))
		assert.True(t, short.Imminent())
		time.Sleep(100 * time.Millisecond)
		assert.Equal(t, time.Hour, short.LimitWait(time.Hour), "the caller has gone")
		assert.False(t, short.Imminent())
	})
}

func TestACallTellsJavaHowLongItMayQueue(t *testing.T) {
	const x = "h:1:42"
	ctx := xid.NewContext(t.Context(), x)
	unchecked, _ := inflight.Enter(ctx, ext.Call{XID: x, Path: "1."})
	withoutReceipts, _ := inflight.Enter(ctx, ext.Call{XID: x})
	checked, _ := inflight.Enter(ctx, ext.Call{XID: x, Path: "1.", Checked: true})
	assert.Regexp(t, ";wait=0$", inflight.NewCall(unchecked).Header())
	assert.Regexp(t, ";wait=0$", inflight.NewCall(withoutReceipts).Header())
	assert.NotContains(t, inflight.NewCall(checked).Header(), "wait")

	defer inflight.Open(x).Close()
	assert.NotContains(t, inflight.NewCall(ctx).Header(), "wait", "the initiator")
	provider, end := inflight.WithCallerTimeout(ctx, time.Now().Add(time.Hour))
	defer end()
	assert.Regexp(t, `;wait=3\d{6}$`, inflight.NewCall(provider).Header(), "an initiator that is a Dubbo provider")
}
