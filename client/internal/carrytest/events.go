package carrytest

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Events is a fake coordinator that records the call events of one transaction. A call event is a handler's report to
// the coordinator, for example that its caller has given up.
type Events struct {
	// XID identifies the transaction whose events are recorded.
	XID string
	// Told receives a value when the first event arrives.
	Told chan struct{}

	mu    sync.Mutex
	kinds []string
}

// Listen creates a new XID and records its call events until the test ends. The fake coordinator responds to each event
// with err, which is nil for success.
func Listen(t *testing.T, err error) *Events {
	e := &Events{XID: xid.New("carrytest:8091", lastID.Add(1)), Told: make(chan struct{}, 1)}
	claim.Serve(t.Context(), func(_ context.Context, r claim.Request, _ string) (bool, error) {
		// A call event is sent as a claim (a small record stored with the
		// transaction) for a special service. Refuse all other claims.
		event, isEvent := ext.ParseCallEvent(ext.Claim{RequestKey: r.ID})
		if r.XID != e.XID || r.Service != ext.CallEventService || !isEvent {
			return false, claim.ErrDecided
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		e.kinds = append(e.kinds, string(event.Kind))
		if len(e.kinds) == 1 {
			e.Told <- struct{}{}
		}
		return true, err
	})
	return e
}

// String returns the kinds of the events so far, separated by spaces.
func (e *Events) String() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return strings.Join(e.kinds, " ")
}

// Abandoned tests that a service reports to the coordinator when its caller hangs up or times out while the handler is
// running. It applies to frameworks that notify the service when a caller gives up.
// Like a Java service, the test's caller does not ask for a list of the handler's
// work (a receipt), because only such callers are watched. serve must start a
// service that runs handler, and return a function that calls this service.
func Abandoned(t *testing.T, serve func(handler Func) Func) {
	handlers := make(chan Func, 1)
	remote := serve(func(ctx context.Context) error { return (<-handlers)(ctx) })
	call := func(ctx context.Context, e *Events, handler Func) error {
		handlers <- handler
		return remote(xid.NewContext(ctx, e.XID))
	}
	inTime := Listen(t, nil)
	require.NoError(t, call(t.Context(), inTime, func(context.Context) error { return nil }))

	for _, giveUpMode := range []string{"hangs up", "times out"} {
		e := Listen(t, nil)
		timeout := time.Second
		if giveUpMode == "hangs up" {
			timeout = time.Hour
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		releaseHandler := make(chan struct{})
		require.Error(t, call(ctx, e, func(context.Context) error {
			if giveUpMode == "hangs up" {
				cancel()
			}
			<-releaseHandler
			return nil
		}))
		select {
		case <-e.Told:
		case <-time.After(20 * time.Second):
		}
		reportedKinds := e.String()
		close(releaseHandler)
		cancel()
		require.Equal(t, "abandoned", reportedKinds, "the caller %s while the handler runs", giveUpMode)
	}
	require.Empty(t, inTime.String())
}

// BeginWithoutJava is like Begin for a checked transaction, whose coordinator knows of nothing that could explain a reply
// without a receipt.
func BeginWithoutJava(t *testing.T) context.Context {
	ctx, _ := Begin(t, true /* checked */)
	claim.Serve(t.Context(), func(_ context.Context, r claim.Request, _ string) (bool, error) {
		if r.XID != xid.Active(ctx) || r.Service != ext.ReceiptQueryService {
			return false, claim.ErrDecided
		}
		return false, nil
	})
	return ctx
}
