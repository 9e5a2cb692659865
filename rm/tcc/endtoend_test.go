package tcc_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func openClient(t *testing.T, cfg client.Config) *client.Client {
	cfg.Addresses = []string{servertest.Start(t)}
	cfg.ApplicationID = "shop"
	c, err := client.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	return c
}

// confirmWith commits a transaction with one branch, whose argument is arg and whose Confirm function is fn.
func confirmWith[T any](t *testing.T, c *client.Client, arg T, fn func(context.Context, T) error) {
	none := func(context.Context, T) error { return nil }
	h, err := tcc.Register(t.Context(), c.RM(), tcc.Action[T]{Name: "pay", Try: none, Confirm: fn, Cancel: none})
	require.NoError(t, err)
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return h.Try(ctx, arg) }))
}

func TestAnActionInAGoroutineThatNobodyWaitsFor(t *testing.T) {
	for name, c := range map[string]struct {
		compensable bool
		result      error
		// inTime is true if a hook of the commit waits for the action. Otherwise the action runs until the rollback.
		inTime bool
		want   string
	}{
		"a try":                     {false, nil, false, "cancel"},
		"a call":                    {true, nil, false, "cancel"},
		"a try that ends in time":   {false, nil, true, "confirm"},
		"a try that fails in time":  {false, errSoldOut, true, "cancel"},
		"a call that fails in time": {true, errSoldOut, true, "cancel"},
	} {
		t.Run(name, func(t *testing.T) {
			qiao := openClient(t, client.Config{})
			begun := make(chan struct{})
			released := make(chan struct{})
			ended := make(chan struct{})
			events := make(chan string, 4)
			note := func(event string) func(context.Context, int) error {
				return func(context.Context, int) error { events <- event; return nil }
			}
			try := func(context.Context, int) error {
				close(begun)
				<-released
				events <- "try"
				return c.result
			}
			action, err := tcc.Register(t.Context(), qiao.RM(), tcc.Action[int]{Name: "a", Try: try, Confirm: note("confirm"), Cancel: note("cancel")})
			require.NoError(t, err)
			call, err := compensation.Register(t.Context(), qiao.RM(), compensation.Action[int, int]{
				Name: "b", Call: func(ctx context.Context, n int) (int, error) { return 0, try(ctx, n) }, Compensate: note("cancel"),
			})
			require.NoError(t, err)
			err = qiao.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
				if c.inTime {
					tm.AddHook(ctx, tm.Hook{BeforeCommit: func(context.Context, tm.Info) { close(released); <-ended }})
				} else {
					tm.AddHook(ctx, tm.Hook{BeforeRollback: func(context.Context, tm.Info) { close(released) }})
				}
				go func() {
					defer close(ended)
					if c.compensable {
						_, _ = call.Call(ctx, 1)
					} else {
						_ = action.Try(ctx, 1)
					}
				}()
				<-begun
				return nil
			})
			if c.inTime {
				require.ErrorIs(t, err, c.result)
			} else {
				require.ErrorContains(t, err, "was still running when the function or handler returned")
			}
			assert.Equal(t, []string{"try", c.want}, []string{<-events, <-events})
		})
	}
}

func TestCloseLetsARunCommit(t *testing.T) {
	c := openClient(t, client.Config{})
	h, err := tcc.Register(t.Context(), c.RM(), tcc.Action[int]{Name: "a", Try: noStep, Confirm: noStep, Cancel: noStep})
	require.NoError(t, err)
	closed := make(chan error)
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		go func() { closed <- c.Close(t.Context()) }()
		require.Eventually(t, func() bool {
			return errors.Is(c.TM().Run(t.Context(), tm.Options{}, func(context.Context) error { return nil }), client.ErrClosed)
		}, time.Minute, time.Millisecond)
		return h.Try(ctx, 1)
	}))
	require.NoError(t, <-closed)
}

func TestAnActionOnAnyRefusesAValueWhoseTypeWouldChange(t *testing.T) {
	c := openClient(t, client.Config{})
	never := func(context.Context, any) error { t.Error("the action was called"); return nil }
	h, err := tcc.Register(t.Context(), c.RM(), tcc.Action[any]{Name: "pay", Try: never, Confirm: never, Cancel: never})
	require.NoError(t, err)
	err = c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return h.Try(ctx, 7) })
	assert.ErrorContains(t, err, "the int in an any would come back as int64")
}

func TestAnIntegerReachesPhaseTwoAsAnInteger(t *testing.T) {
	const want = int64(3)
	c := openClient(t, client.Config{})
	got := make(chan any, 1)
	arg := map[string]any{"amount": want}
	confirmWith(t, c, arg, func(_ context.Context, m map[string]any) error { got <- m["amount"]; return nil })
	assert.Equal(t, want, <-got)

	type phaseTwo = func(context.Context, *tcc.BusinessActionContext) (bool, error)
	read := func(_ context.Context, bac *tcc.BusinessActionContext) (bool, error) {
		var amount any
		err := bac.Get("amount", &amount)
		got <- amount
		return true, err
	}
	service, err := tcc.RegisterService(t.Context(), c.RM(), &struct {
		Prepare  func(context.Context, any) (bool, error) `seataTwoPhaseAction:"prepare" seataTwoPhaseServiceName:"stock"`
		Commit   phaseTwo                                 `seataTwoPhaseAction:"commit"`
		Rollback phaseTwo                                 `seataTwoPhaseAction:"rollback"`
	}{func(context.Context, any) (bool, error) { return true, nil }, read, read})
	require.NoError(t, err)
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return service.Prepare(ctx, arg) }))
	assert.Equal(t, want, <-got)
}

func TestAConfirmSetsTheXIDByHand(t *testing.T) {
	got := make(chan string, 1)
	callee := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got <- r.Header.Get(xid.Key) }))
	defer callee.Close()
	call := func(ctx context.Context, _ int) error {
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, callee.URL, nil)
		r.Header.Set(xid.Key, theXID)
		response, err := (&qiaohttp.Transport{Base: callee.Client().Transport}).RoundTrip(r)
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
	confirmWith(t, openClient(t, client.Config{}), 1, call)
	assert.Equal(t, theXID, <-got)

	require.NoError(t, call(xid.Settling(t.Context(), theXID), 1))
	assert.Empty(t, <-got, "in a service that a confirm calls, the header may have been forwarded")
}
