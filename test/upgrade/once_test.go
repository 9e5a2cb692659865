package upgrade

import (
	"context"
	"errors"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// A key that a release has committed must return its stored result, and must not run again. A key that was rolled back
// is free.
func TestOnceReturnsStoredResults(t *testing.T) {
	const file = "once.db"
	type order struct {
		ID   int64
		Item string
	}
	first := order{ID: 9007199254740993, Item: "帽子"}
	setUp := func(t *testing.T, dir string) (*qiao.App, *qiao.Once[order]) {
		app, err := qiao.Connect(t.Context(), "shop", testenv.Qiao(t).Address())
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, app.Close(context.Background())) })
		db, err := app.OpenDB(t.Context(), "sqlite", filepath.Join(dir, file)+"?_pragma=busy_timeout(60000)")
		require.NoError(t, err)
		once, err := qiao.SetupOnceWith[order](t.Context(), app, db, qiao.OnceConfig{Options: qiao.Options{Name: "place-order"}, Keep: century})
		require.NoError(t, err)
		return app, once
	}
	eachSample(t, file, func(t *testing.T, dir string, snapshot func()) {
		app, once := setUp(t, dir)
		_, err := once.Run(t.Context(), "订单-1", func(context.Context) (order, error) { return first, nil })
		require.NoError(t, err)
		_, err = once.Run(t.Context(), "订单-2", func(context.Context) (order, error) { return order{}, errors.New("sold out") })
		require.ErrorContains(t, err, "sold out")
		require.NoError(t, app.Close(t.Context()))
		snapshot()
	}, func(t *testing.T, dir string) {
		_, once := setUp(t, dir)
		second := order{ID: 2}
		for key, want := range map[string]order{"订单-1": first, "订单-2": second} {
			got, err := once.Run(t.Context(), key, func(context.Context) (order, error) { return second, nil })
			require.NoError(t, err)
			require.Equal(t, want, got, key)
		}
	})
}
