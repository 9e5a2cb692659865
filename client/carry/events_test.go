package carry_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

type action = func(context.Context)

// replying returns an action that makes a call, which ends with err. The reply has a receipt that consists of the
// transaction's id and words. If words is "none", the reply has no receipt.
func replying(err error, words string) action {
	return func(ctx context.Context) {
		header := map[string][]string{}
		if words != "none" {
			header[carry.KeyReceipt] = []string{fmt.Sprint(xid.ID(xid.FromContext(ctx)), words)}
		}
		_, call := carry.Send(ctx, "call", nil)
		call.Replace(nil)
		_ = call.Done(err, header)
	}
}

var (
	javaSucceeds = replying(nil, "none")
	javaFails    = replying(carrytest.ErrRefused, "none")
	goSucceeds   = replying(nil, "")
	goFails      = replying(carrytest.ErrRefused, "")
)

func handOn(ctx context.Context) { carry.Pairs(ctx) }

func acceptedError(ctx context.Context) { javaFails(inflight.AcceptErrors(ctx)) }

func TestPeriods(t *testing.T) {
	around := func(inner action) action {
		return func(ctx context.Context) {
			_, call := carry.Send(ctx, "outer", nil)
			inner(ctx)
			_ = call.Done(nil)
		}
	}
	stream := func(ctx context.Context) {
		_, call := carry.Send(ctx, "stream", nil)
		call.MayOutlast()
		_ = call.Done(nil)
	}
	for _, c := range []struct {
		name  string
		calls []action
		want  ext.Periods
	}{
		{"no call", nil, ""},
		{"Go alone needs no checkpoint", []action{goSucceeds, goFails, goSucceeds}, "v"},
		{"a failure", []action{javaFails}, "f"},
		{"its work may come later", []action{javaFails, goSucceeds}, "ff"},
		{"a second attempt", []action{javaFails, javaSucceeds}, "fu"},
		{"a success first", []action{javaSucceeds, javaFails}, "uf"},
		{"a success meanwhile", []action{around(javaFails)}, "u"},
		{"a success across a checkpoint", []action{around(func(ctx context.Context) { javaFails(ctx); javaFails(ctx) })}, "uu"},
		{"Go fails after Java has succeeded behind it", []action{replying(carrytest.ErrRefused, " ?1.a.")}, "f"},
		{"a stream", []action{stream, javaFails, javaFails}, "uu"},
		{"a provisional receipt", []action{replying(nil, " ?1.0a."), javaFails, javaFails}, "uu"},
		{"an accepted error", []action{acceptedError}, "u"},
		{"an accepted error excuses no later call", []action{acceptedError, javaFails}, "uf"},
		{"an accepted error excuses no earlier call", []action{javaFails, acceptedError}, "fu"},
		{"another way to pass the XID", []action{javaFails, handOn}, "u"},
	} {
		e := carrytest.Listen(t, nil)
		scope := inflight.Open(e.XID)
		for _, call := range c.calls {
			call(xid.NewContext(t.Context(), e.XID))
		}
		assert.Equal(t, c.want, scope.Periods(), c.name)
		scope.Close()
	}
}

func TestACallAfterALostCheckpointCountsInBothPeriods(t *testing.T) {
	e := carrytest.Listen(t, errors.New("no answer"))
	scope := inflight.Open(e.XID)
	defer scope.Close()
	ctx := xid.NewContext(t.Context(), e.XID)
	javaFails(ctx)
	javaSucceeds(ctx)
	assert.Equal(t, ext.Periods("uu"), scope.Periods())
}

// serve runs a handler for a request that has the XID x and the given headers, and returns the handler's receipt.
func serve(ctx context.Context, t *testing.T, x string, header map[string][]string, handle func(context.Context, *carry.Incoming)) ext.Receipt {
	received := carry.Headers(header)
	received.Add(xid.Key, x)
	ctx, in, err := carry.Policy{}.Serve(ctx, received)
	require.NoError(t, err)
	in.Watch(ctx, time.Time{})
	text, err := in.Run(ctx, func() error {
		handle(ctx, in)
		return nil
	})
	require.NoError(t, err)
	receipt, _ := ext.ParseReceipt(text)
	return receipt
}

func TestAHandlerTellsOfAFailedCall(t *testing.T) {
	for _, c := range []struct {
		name       string
		calls      []action
		events     string
		unverified int
	}{
		{"without a receipt", []action{javaFails, goSucceeds}, "failed", 0},
		{"with one", []action{goFails}, "", 0},
		{"beside a success", []action{javaFails, javaSucceeds}, "", 1},
		{"beside an accepted error", []action{javaFails, acceptedError}, "", 1},
		{"beside another way to pass the XID", []action{javaFails, handOn}, "", 1},
	} {
		e := carrytest.Listen(t, nil)
		receipt := serve(t.Context(), t, e.XID, map[string][]string{carry.KeyCall: {e.XID + ";path=1."}}, func(ctx context.Context, _ *carry.Incoming) {
			for _, call := range c.calls {
				call(ctx)
			}
		})
		assert.Equal(t, c.events, e.String(), c.name)
		assert.Len(t, receipt.Unverified, c.unverified, c.name)
	}
}

func TestACallerHangsUp(t *testing.T) {
	for _, c := range []struct {
		name, call      string
		answer          error
		writes, replies bool
		events          string
	}{
		{name: "in time", writes: true, events: "abandoned"},
		{name: "too late", answer: claim.ErrDecided, writes: true, events: "abandoned abandoned-work"},
		{name: "too late, without work", answer: claim.ErrDecided, events: "abandoned"},
		{name: "after the reply has begun", writes: true, replies: true},
		{name: "it takes receipts", call: ";path=1.", writes: true},
		{name: "it has forwarded the header", call: ";path=1.;via=", writes: true, events: "abandoned"},
	} {
		e := carrytest.Listen(t, c.answer)
		ctx, hangUp := context.WithCancel(t.Context())
		header := map[string][]string{carry.KeyCall: {e.XID + c.call + ";to=run"}, "remote.application": {"java"}}
		serve(ctx, t, e.XID, header, func(ctx context.Context, in *carry.Incoming) {
			if c.writes {
				inflight.ScopeOf(ctx).Registered()
			}
			if c.replies {
				in.Provisional()
			}
			hangUp()
		})
		assert.Equal(t, c.events, e.String(), c.name)
	}
}

func TestTheServersOwnDeadlineIsNotTheCallers(t *testing.T) {
	e := carrytest.Listen(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	serve(ctx, t, e.XID, nil, func(context.Context, *carry.Incoming) {})
	assert.Empty(t, e.String())
}

func TestAForwardedCallLeavesItsPathUnverified(t *testing.T) {
	const x, dubbo, triple = "10.0.0.7:8091:42", "remote.application", "Tri-Consumer-Appname"
	for _, c := range []struct {
		name, parameters, key string
		forwarded             bool
	}{
		{"Go calls", carry.Via(nil) + ";to=run", "other", false},
		{"Go calls for Java", carry.Via(map[string]any{triple: []string{"a shop"}}) + ";to=run", triple, false},
		{"a Dubbo caller names only the target", ";to=run", dubbo, false},
		{"Java forwards over dubbo", carry.Via(nil) + ";to=run", dubbo, true},
		{"Java forwards over triple", carry.Via(map[string]any{dubbo: "first"}) + ";to=run", triple, true},
		{"Java forwards the header of a gRPC client", "", triple, true},
	} {
		header := map[string][]string{carry.KeyCall: {x + ";path=1.;checked=1" + c.parameters}, c.key: {"a shop"}}
		receipt := serve(t.Context(), t, x, header, func(context.Context, *carry.Incoming) {})
		assert.Equal(t, c.forwarded, len(receipt.Unverified) == 1 && receipt.Unverified[0] == "1.", c.name)
		_, err := carry.Policy{}.Join(t.Context(), carry.Headers(header))
		assert.Equal(t, !c.forwarded, errors.Is(err, carry.ErrLostXID), "%s, without the XID", c.name)
	}
}
