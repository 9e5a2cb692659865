//go:build linux

package redis

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/storetest"
)

func TestAUserWhoMayNotCallTime(t *testing.T) {
	server := testenv.Redis(t)
	server.Do(t, "ACL SETUSER qiao on >secret ~* &* +@read +@write +@scripting +@connection +@pubsub +@transaction +info +config +role")
	server.Do(t, "CONFIG SET maxmemory-policy volatile-lru") // with this policy, the leases need TIME too
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	defer log.Close()
	cfg := Config{Address: server.Addr(), User: "qiao", Password: "secret", Logger: slog.New(slog.NewTextHandler(log, nil))}
	storetest.Run(t, func(t *testing.T) storetest.Factory {
		server.Do(t, "FLUSHALL")
		return storetest.Factory{Durable: true, Open: func(t *testing.T) storage.Store { return open(t, cfg) }}
	}, storetest.EachMethod...)

	s := open(t, cfg)
	require.Positive(t, s.server.client.Load().PTTL(t.Context(), s.keys.lease(s.WorkerID())).Val(), "the lease expires")
	logged, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	require.Contains(t, string(logged), "+time")
}
