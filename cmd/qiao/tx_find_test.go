package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// uncancellable is a TCC resource whose rollback fails permanently.
type uncancellable struct{ rm.Resource }

func (uncancellable) ID() string                      { return "stock" }
func (uncancellable) BranchType() protocol.BranchType { return protocol.TypeTCC }
func (uncancellable) Rollback(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoRollbackFailedUnretryable, errors.New("the shelf is gone")
}

func serverWithClient(t *testing.T) (*operatorFixture, *client.Client) {
	h := &operatorFixture{T: t, server: startServerProcess(t, t.TempDir())}
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{h.server.address}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	return h, c
}

func TestATransactionIsFoundByItsKey(t *testing.T) {
	t.Parallel()
	h, c := serverWithClient(t)
	require.NoError(t, c.RM().RegisterResource(t.Context(), uncancellable{}))
	order := func(name, key string) (x string) {
		soldOut := errors.New("sold out")
		opts := tm.Options{Name: name, BusinessKey: key, Timeout: time.Hour}
		require.ErrorIs(t, c.TM().Run(t.Context(), opts, func(ctx context.Context) error {
			x = xid.FromContext(ctx)
			_, err := c.RM().RegisterBranch(ctx, rm.Registration{XID: x, Type: protocol.TypeTCC, ResourceID: "stock"})
			return errors.Join(err, soldOut)
		}), soldOut)
		return x
	}
	for _, key := range []string{"order-4711", "order-47", "order:7:4711", "订单/1?a=b&c"} {
		x := order("order", key)
		require.Regexp(t, `^\Q`+x+`\E(?s:.*)key +\Q`+key+`\E\ncause +sold out\n`, h.run("tx", "show", key))
		for _, flag := range []string{"--key", "--search"} {
			list := h.run("tx", "list", flag, key)
			require.Contains(t, list, "  "+key+"\n")
			require.Equal(t, 1, strings.Count(list, "shop"), list)
		}
	}

	require.Equal(t, 2, strings.Count(h.run("tx", "list", "--search", "4711"), "shop"))
	require.NotContains(t, h.run("tx", "list", "--search", "711"), "shop")

	signature := "placeOrder(" + strings.Repeat("java.lang.String, ", 9) + "int)"
	java := order(signature[:128], "") // truncated, as in an SQL store
	require.Contains(t, h.run("tx", "list", "--search", "PLACEORDER"), java)
	require.Contains(t, h.run("tx", "list", "--stuck", "--search", signature), java)

	api, second := &operator.Client{Server: h.server.address}, order("order", "order-47")
	for key, want := range map[string]string{"order-47": second, "order-4": "business key", "": "business key"} {
		_, err := findTransaction(t.Context(), api, key)
		require.ErrorContains(t, err, want)
	}
}

func TestAnAbandonedBeginDoesNotHideTheOrder(t *testing.T) {
	t.Parallel()
	h, c := serverWithClient(t)
	opts := tm.Options{BusinessKey: "order-4711", Timeout: time.Hour}
	abandoned, err := c.TM().Begin(t.Context(), opts)
	require.NoError(t, err)
	begun := time.Now()
	require.Eventually(t, func() bool { return time.Since(begun) > 2*time.Millisecond }, time.Minute, time.Millisecond)
	require.NoError(t, c.TM().Run(t.Context(), opts, func(context.Context) error { return nil }))
	eventuallyPrints(t, "Committed", "tx", "show", "order-4711", "--server", h.server.address)
	require.NoError(t, abandoned.Rollback(t.Context()))
	eventuallyPrints(t, "Rollbacked", "tx", "list", "--key", "order-4711", "--server", h.server.address)
	found, err := findTransaction(t.Context(), &operator.Client{Server: h.server.address}, "order-4711")
	require.NoError(t, err)
	require.Equal(t, "Committed", found.Status)
}

func TestTheAuditIsFoundByAKey(t *testing.T) {
	t.Parallel()
	h, c := serverWithClient(t)
	opts := tm.Options{Name: "buy", BusinessKey: "order-4711", Timeout: time.Hour}
	require.Error(t, c.TM().Run(t.Context(), opts, func(ctx context.Context) error {
		eventuallyPrints(t, "Begin", "tx", "show", "order-4711", "--server", h.server.address)
		h.run("tx", "rollback", xid.FromContext(ctx), "--reason", "a duplicate")
		return nil
	}))
	eventuallyPrints(t, "a duplicate", "tx", "audit", "order-4711", "--server", h.server.address)
	_, err := command("tx", "audit", "order-1", "--server", h.server.address)
	require.ErrorContains(t, err, "business key")
}

func TestASagaHasItsKeyAndItsFailingStep(t *testing.T) {
	t.Parallel()
	h, c := serverWithClient(t)
	full := errors.New("no seat")
	engine, err := saga.Open(t.Context(), saga.Config{
		Store: sagalog.NewMemory(), Coordinator: c.Saga(), ErrorNames: map[string]error{"Full": full},
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, engine.Close(context.Background())) }()
	a := &agency{failing: map[string]error{"flight": full, "noHotel": errors.New("the hotel does not answer")}}
	for _, name := range []string{"car", "hotel", "flight", "noCar", "noHotel", "noFlight"} {
		require.NoError(t, engine.Func("trip", name, a.step(name)))
	}
	_, err = engine.Define(t.Context(), []byte(trip))
	require.NoError(t, err)
	_, err = engine.Start(t.Context(), "trip", nil, saga.StartOptions{BusinessKey: "trip-1"})
	require.ErrorAs(t, err, new(*saga.FailedError))
	require.Regexp(t, `key +trip-1\ncause +Flight: no seat\n`, h.run("tx", "show", "trip-1"))

	code, long := a.journey(), strings.Repeat("j", 300) // the saga log sets the maximum length of a key
	require.NoError(t, engine.Register(t.Context(), code))
	s, err := code.Start(t.Context(), engine, "", saga.StartOptions{BusinessKey: long})
	require.NoError(t, err)
	_, err = s.Wait(t.Context())
	require.Error(t, err)
	require.Regexp(t, `key +j+…\ncause +flight: no seat\n`, h.run("tx", "show", long))
}

// startAndAbandon imitates a saga engine's Start with a business key that is already in use: it begins a transaction,
// and abandons it.
func startAndAbandon(t *testing.T, c *client.Client, key string) {
	t.Helper()
	x, err := c.Saga().Begin(txlabel.Key.With(t.Context(), key), "$Saga_order", time.Hour)
	require.NoError(t, err)
	_, err = c.Saga().Report(txlabel.Cause.With(t.Context(), "the saga did not start"), x, protocol.StatusFinished)
	require.NoError(t, err)
}

func TestRepeatedStartsDoNotHideTheSaga(t *testing.T) {
	t.Parallel()
	h, c := serverWithClient(t)
	engine, err := saga.Open(t.Context(), saga.Config{Store: sagalog.NewMemory(), Coordinator: c.Saga()})
	require.NoError(t, err)
	defer func() { require.NoError(t, engine.Close(context.Background())) }()
	order := saga.Code("order", "1", func(c *saga.Context, _ string) (string, error) { return saga.Await[string](c, "paid", 0) })
	require.NoError(t, engine.Register(t.Context(), order))
	options := saga.StartOptions{BusinessKey: "order-4711"}
	first, err := order.Start(t.Context(), engine, "", options)
	require.NoError(t, err)
	repeat := func() {
		for range 3 * maxCandidates {
			_, _ = order.Start(t.Context(), engine, "", options) // the result does not matter to this test
		}
	}
	repeat()
	require.Regexp(t, `^\Q`+first.ID+`\E\s+status +Begin`, h.run("tx", "show", "order-4711"))

	require.NoError(t, engine.Signal(t.Context(), first.ID, "paid", "", saga.SignalOptions{}))
	_, err = first.Wait(t.Context())
	require.NoError(t, err)
	eventuallyPrints(t, "Committed", "tx", "show", first.ID, "--server", h.server.address)
	repeat()
	require.Regexp(t, `^\Q`+first.ID+`\E\s+status +Committed`, h.run("tx", "show", "order-4711"))
	for _, search := range [][]string{{"history", "--key", "order-4711"}, {"history", "--search", "4711"}, {"list", "--key", "order-4711"}} {
		require.Regexp(t, `OUTCOME.*\n\Q`+first.ID+`\E +Committed.*\n.*Rollbacked`, h.run(append([]string{"tx"}, search...)...))
	}

	startAndAbandon(t, c, "order-1")
	require.Regexp(t, `Rollbacked(?s:.*)the saga did not start(?s:.*)older than the history`, h.run("tx", "show", "order-1"))
}
