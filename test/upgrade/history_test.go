package upgrade

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// A server must find the finished transactions that an earlier release has recorded, with their timelines.
func TestHistoriesAreSearched(t *testing.T) {
	const file, key = "history.db", "order-1"
	start := func(t *testing.T, dir string) *testenv.Coordinator {
		return testenv.Qiao(t, "--data", dir, "--history-keep", century.String())
	}
	check := func(t *testing.T, server *testenv.Coordinator) {
		api := operator.Client{Server: server.Address()}
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			found, err := api.History(t.Context(), operator.HistoryFilter{Key: key})
			require.NoError(c, err)
			require.Len(c, found.Items, 1)
			details, err := api.Transaction(t.Context(), found.Items[0].XID)
			require.NoError(c, err)
			require.Equal(c, "sold out", details.Cause)
			require.NotNil(c, details.Timeline)
			require.NotEmpty(c, details.Timeline.Events)
		}, patience, 10*time.Millisecond)
	}
	eachSample(t, file, func(t *testing.T, dir string, snapshot func()) {
		server := start(t, dir)
		shop, err := client.Open(t.Context(), client.Config{Addresses: []string{server.Address()}, ApplicationID: "shop"})
		require.NoError(t, err)
		require.Error(t, shop.TM().Run(t.Context(), tm.Options{BusinessKey: key}, func(context.Context) error { return errors.New("sold out") }))
		require.NoError(t, shop.Close(t.Context()))
		check(t, server)
		server.Stop()
		snapshot()
	}, func(t *testing.T, dir string) {
		data := directory(t, "testdata/stored-by-e1777357", "one") // a server refuses a directory with only a history
		require.NoError(t, os.Rename(filepath.Join(dir, file), filepath.Join(data, file)))
		check(t, start(t, data))
	})
}
