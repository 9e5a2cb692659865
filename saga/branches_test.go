package saga_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage/memory"
)

func coordinatedEngine(t *testing.T, address string) (*saga.Engine, *client.Client) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	return openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: c.Saga(), Logger: quiet()}), c
}

func coordinatorWithMaxBranches(t *testing.T, n int) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	store := memory.New()
	registry := peers.New(quiet())
	tc, err := coordinator.New(t.Context(), coordinator.Config{Sole: true, Store: store, Dispatcher: registry,
		Address: listener.Addr().String(), Logger: quiet(), Machine: txn.Machine{MaxBranches: n}})
	require.NoError(t, err)
	require.NoError(t, tc.Start(t.Context()))
	g := gateway.New(gateway.Config{Coordinator: tc, Peers: registry, StoreStats: store.Stats, Logger: quiet(),
		Health: func() error { return nil }, MaxConnections: 10, MaxRequests: 100, FirstBytesTimeout: time.Minute})
	served := make(chan error, 1)
	go func() { served <- g.Serve(listener) }()
	t.Cleanup(func() {
		g.Stop()
		assert.NoError(t, errors.Join(g.Close(context.Background()), <-served))
		tc.Close()
		assert.NoError(t, store.Close())
	})
	return listener.Addr().String()
}

func TestMoreStepsThanMaxBranches(t *testing.T) {
	const steps = 10
	e, _ := coordinatedEngine(t, coordinatorWithMaxBranches(t, 3))
	s, err := e.Wait(t.Context(), starter(t, e, 0, func(c *saga.Context, _ int) (_ int, err error) {
		for i := 0; i < steps && err == nil; i++ {
			_, err = saga.Step(c, "poll", func(context.Context) (int, error) { return 0, nil }, nil)
		}
		return 0, err
	})())
	require.NoError(t, err)
	require.Equal(t, machine.Succeeded, s.Status, s.Failure)
	assert.Equal(t, steps, len(s.States))

	require.NoError(t, e.Func("s", "poll", func() {}))
	define(t, e, `{"Name": "polls", "StartState": "A", "States": {"A": {"Type": "ServiceTask", "ServiceName": "s",
	  "ServiceMethod": "poll", "Loop": {"Collection": "$.[all]"}}}}`)
	s, err = e.Start(t.Context(), "polls", map[string]any{"all": make([]int, steps)}, saga.StartOptions{})
	require.NoError(t, err)
	require.Equal(t, machine.Succeeded, s.Status, s.Failure)
	assert.Equal(t, steps, len(s.States))
}

func TestCompensableCallsInAStep(t *testing.T) {
	e, c := coordinatedEngine(t, servertest.Start(t))
	var booked []int
	book, err := compensation.Register(t.Context(), c.RM(), compensation.Action[int, int]{Name: "book",
		Call: func(ctx context.Context, n int) (int, error) {
			_, err := new(action.Running).Register(ctx, c.RM(), protocol.TypeTCC, action.Environment{Action: "try"}, 0)
			assert.ErrorContains(t, err, "tm.RequiresNew", "nothing would confirm a try")
			booked = append(booked, n)
			return n, action.Share(ctx, n)
		},
		Compensate: func(context.Context, int) error { t.Error("undone twice"); return nil }})
	require.NoError(t, err)
	var ofStep context.Context
	do := func(ctx context.Context) (int, error) { ofStep = ctx; return book.Call(ctx, 70) }
	undo := func(ctx context.Context, _ int) error { _, err := book.Call(ctx, -70); return err }

	s, err := e.Wait(t.Context(), starter(t, e, 0, func(c *saga.Context, _ int) (int, error) {
		_, refused := saga.Step(c, "without undo", do, nil)
		_, err := saga.Step(c, "book", do, undo)
		return 0, errors.Join(refused, err)
	})())
	require.NoError(t, err)
	assert.Contains(t, s.Failure.Message, "tm.RequiresNew")
	_, err = book.Call(ofStep, 1)
	require.Error(t, err, "the saga has ended")
	_, err = book.Call(context.WithoutCancel(ofStep), 1)
	require.Error(t, err, "the saga has ended")
	assert.Equal(t, []int{70, -70}, booked)

	booked = nil
	require.NoError(t, errors.Join(e.Func("s", "do", do), e.Func("s", "undo", undo)))
	for _, text := range []string{oneStep, strings.Replace(oneStep, `"CompensateState": "U",`, "", 1)} {
		define(t, e, text)
		s, err = anyOutcome(e.Start(t.Context(), "one", nil, saga.StartOptions{}))
		require.NoError(t, err)
		_, err = e.Compensate(t.Context(), s.ID, nil)
		require.NoError(t, err)
		assert.Equal(t, []int{70, -70}, booked)
	}
}
