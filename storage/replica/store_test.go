package replica_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
	"github.com/qiao-tx/qiao/storage/storetest"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(replica.VictimDir); dir != "" {
		os.Exit(replica.Victim(dir))
	}
	leaks.VerifyTestMain(m)
}

// The conformance suite runs with small segments and frequent snapshots, so that it exercises many of both.
func TestConformance(t *testing.T) {
	storetest.Run(t, func(t *testing.T) storetest.Factory {
		dir := t.TempDir()
		return storetest.Factory{Durable: true, Open: func(t *testing.T) storage.Store {
			s, err := replica.Open(replica.Config{Dir: dir, SegmentBytes: 16 << 10, SnapshotBytes: 40 << 10})
			require.NoError(t, err)
			return s
		}}
	})
}

func BenchmarkApply(b *testing.B) {
	storetest.Benchmark(b, func(b *testing.B) storage.Store {
		s, err := replica.Open(replica.Config{Dir: b.TempDir()})
		require.NoError(b, err)
		return s
	})
}
