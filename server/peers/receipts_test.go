package peers_test

import (
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/peers"
)

func TestClientsWithoutReceiptsCountAtAnyNodeAndAfterLeaving(t *testing.T) {
	for name, c := range map[string]struct {
		can  ext.Capabilities
		want bool
	}{
		"Seata's client":       {0, true},
		"the Java starter":     {ext.Listed | ext.SeataUndo, true},
		"the previous release": {ext.Client, true},
		"the Go SDK":           {ext.Client | ext.GivesReceipts, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			registry := peers.New(slog.New(slog.DiscardHandler))
			channel := registry.OpenRemote("other node", nil, netip.MustParseAddrPort("192.0.2.1:1"))
			channel.SetCapabilities(c.can)
			_, err := channel.RegisterRM(&protocol.Identity{ApplicationID: "stock"}, "", false /* qiao */)
			require.NoError(t, err)
			require.Equal(t, c.want, registry.HasClientWithoutReceipts(), name)

			channel.Close()
			time.Sleep(2 * time.Minute)
			require.Equal(t, c.want, registry.HasClientWithoutReceipts(), name)
			time.Sleep(time.Hour)
			require.False(t, registry.HasClientWithoutReceipts(), name)
		})
	}
}
