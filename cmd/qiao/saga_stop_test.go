package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/bubble"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func TestSagaStopLeavesACoordinatorsRetriesToTxStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, server := t.Context(), bubble.NewServer(t)
		cfg := sagalog.Config{DB: bubble.OpenPool(t, bubble.NewDatabase(t)).DB, Node: "shop"}
		require.NoError(t, sagalog.CreateTables(ctx, cfg.DB))
		store, err := sagalog.OpenSQL(ctx, cfg)
		require.NoError(t, err)
		engine, err := saga.Open(ctx, saga.Config{Store: store, Coordinator: server.Client("shop").Saga(), Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		defer func() { require.NoError(t, errors.Join(engine.Close(context.Background()), store.Close())) }()
		order := saga.Code("order", "1", new(sagaShop).runOrder)
		require.NoError(t, engine.Register(ctx, order))
		started, err := order.Start(ctx, engine, "undo-failed", saga.StartOptions{})
		require.NoError(t, err)
		time.Sleep(time.Minute)

		_, err = stopSagaRetries(ctx, cfg, started.ID, time.Minute, io.Discard)
		require.ErrorIs(t, err, sagalog.ErrCoordinatorRetries)
		require.ErrorContains(t, err, "qiao tx stop")
	})
}
