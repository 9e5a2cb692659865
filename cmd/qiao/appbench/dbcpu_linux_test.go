package appbench

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestTheTimeOfABackendOutlastsIt(t *testing.T) {
	_, dsn := testenv.OwnPostgreSQL(t)
	clock, err := Server{"pgx", dsn}.cpuClock(t.Context())
	require.NoError(t, err)
	now := func() time.Duration {
		used, err := clock()
		require.NoError(t, err)
		return used
	}
	db, err := sql.Open("pgx", dsn)
	require.NoError(t, err)
	defer db.Close()
	const work = 200 * time.Millisecond
	began := now()
	var backend int
	for i := 0; now()-began < work; i++ {
		require.Less(t, i, 1000, "the clock misses a running backend")
		require.NoError(t, db.QueryRow("SELECT pg_backend_pid(), COUNT(*) FROM generate_series(1, 50000)").Scan(&backend, new(int)))
	}
	require.NoError(t, db.Close())
	require.Eventually(t, func() bool {
		_, err := readProcess(backend)
		return err != nil
	}, time.Minute, 10*time.Millisecond)
	require.InDelta(t, work, now()-began, float64(work/2))
}

func TestAProxyIsNotTakenForTheServer(t *testing.T) {
	for _, database := range testenv.OwnMySQLServers() {
		t.Run(database.Name, func(t *testing.T) {
			server := Server{"mysql", database.Database(t)}
			clock, err := server.cpuClock(t.Context())
			require.NoError(t, err)
			used, err := clock()
			require.NoError(t, err)
			require.Positive(t, used)

			network := NewNetwork(0)
			defer network.Close()
			server.DSN, err = server.dsnThrough(network)
			require.NoError(t, err)
			_, err = server.cpuClock(t.Context())
			require.ErrorIs(t, err, errNotLocal)
		})
	}
}
