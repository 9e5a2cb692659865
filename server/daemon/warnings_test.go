package daemon

import (
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/peers"
)

// The server warns about a problem before the problem stops its work.
func TestWarnings(t *testing.T) {
	s := &coordinatorServer{cfg: config.Default(), address: "10.0.0.1:8091", peers: peers.New(slog.New(slog.DiscardHandler))}
	s.cfg.Data = t.TempDir()
	s.cfg.DiskReserveMiB = 0
	require.Empty(t, s.warnings())

	s.cfg.DiskReserveMiB = math.MaxInt32
	full := s.warnings()
	require.Len(t, full, 1)
	require.Equal(t, "10.0.0.1:8091", full[0].Node)
	require.Contains(t, full[0].Found, "new transactions and branches are refused")
	s.cfg.DiskReserveMiB = 0

	authority, err := certs.OpenAuthority(t.TempDir())
	require.NoError(t, err)
	for warnings, lasts := range []time.Duration{24 * time.Hour, time.Minute} {
		require.NoError(t, authority.Issue("server", nil, lasts))
		s.certificates, err = certs.Open(certs.Files{Cert: authority.Path("server.crt"), Key: authority.Path("server.key")}, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		require.Len(t, s.warnings(), warnings)
	}
	s.certificates = nil

	s.configWarnings = func() []operator.Warning {
		return []operator.Warning{{Found: "50% of it is wrong", Remedy: "correct it"}}
	}
	require.Equal(t, []operator.Warning{{Node: "10.0.0.1:8091", Found: "50% of it is wrong", Remedy: "correct it"}}, s.warnings())

	s.configWarnings = nil
	for i, name := range []string{"root:secret@tcp(db)/shop", "jdbc:mysql://db/shop"} {
		c := s.peers.Open(nil, netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(i+1)))
		_, err := c.RegisterRM(&protocol.Identity{ApplicationID: "order"}, name, false)
		require.NoError(t, err)
	}
	double := s.warnings()
	require.Len(t, double, 1)
	require.Empty(t, double[0].Node, "all servers say so")
	require.Contains(t, double[0].Found, "look like one database under two names")
	require.NotContains(t, double[0].Found, "secret")
}

func TestSettingsAreShownWithoutSecrets(t *testing.T) {
	cfg := config.Default()
	cfg.DB.URL = "jdbc:postgresql://db:5432/qiao?user=qiao&password=swordfish"
	s := &coordinatorServer{}
	s.currentConfig.Store(&Change{Config: cfg})
	shown := fmt.Sprint(s.settings())
	require.Contains(t, shown, "jdbc:postgresql://db:5432/qiao?user=***&password=***")
	require.NotContains(t, shown, "swordfish")
}
