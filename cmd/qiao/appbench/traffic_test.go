package appbench

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func (t *traffic) counts() [3]int64 {
	return [3]int64{t.statements.Load(), t.prepares.Load(), t.bytes.Load()}
}

func TestTrafficEqualsTheServersCounters(t *testing.T) {
	for _, server := range testenv.OwnMySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			t.Parallel()
			w := decliningAfterSix(wide())
			s := Setup{Driver: "mysql", DSN: [2]string{server.Database(t), server.Database(t)}, Workload: w, traffic: new(traffic)}
			p, err := s.Open(sql.Open)
			require.NoError(t, err)
			defer p.Close()
			require.NoError(t, p.populate(t.Context(), w.tables))
			// uncounted returns the server's counters minus the traffic that the benchmark has counted. This difference
			// must not grow.
			uncounted := func(t require.TestingT) (rest [3]int64) {
				status := func(variable string) (n int64) {
					require.NoError(t, p.DB[0].QueryRow("SHOW GLOBAL STATUS LIKE '"+variable+"'").Scan(new(string), &n))
					return n
				}
				for i, variable := range []string{"Questions", "Com_stmt_prepare", "Bytes_received"} {
					rest[i] = status(variable)
					rest[i] -= s.traffic.counts()[i]
				}
				quits := status("Connections") - status("Threads_connected")
				rest[0] -= quits
				return rest
			}
			var before [3]int64
			require.EventuallyWithT(t, func(t *assert.CollectT) { // wait until the connections that created the databases are closed
				before = uncounted(t)
				var threads int
				require.NoError(t, p.DB[0].QueryRow("SHOW GLOBAL STATUS LIKE 'Threads_connected'").Scan(new(string), &threads))
				assert.Equal(t, len(p.DB), threads)
				assert.Equal(t, before, uncounted(t))
			}, time.Minute, 10*time.Millisecond)
			modes, err := Select(allModes(t), []string{"at"})
			require.NoError(t, err)
			service, err := modes[0].Open(t.Context(), s)
			require.NoError(t, err)
			defer func() { require.NoError(t, service.Close()) }()
			require.NoError(t, service.Place(t.Context(), w.order(6)))
			require.ErrorIs(t, service.Place(t.Context(), w.order(7)), ErrDeclined)
			require.NoError(t, books{pools: p}.awaitPhaseTwo(t.Context(), time.Minute))
			require.EventuallyWithT(t, func(t *assert.CollectT) { assert.Equal(t, before, uncounted(t)) }, time.Minute, 50*time.Millisecond)
		})
	}
}

func TestStatementsOfAText(t *testing.T) {
	for text, want := range map[string][3]int64{
		"BEGIN; SELECT 1;\n":                       {2, 0},
		"SELECT 'a;''b', \"c;\", `d;`":             {1, 0},
		`SELECT '\';', '\\'; COMMIT`:               {2, 0},
		"SET @s = 'PREPARE x'\n;PREPARE s FROM @s": {2, 1},
		"PREPARE TRANSACTION 'x'":                  {1, 0},
	} {
		var counted traffic
		counted.countText([]byte(text), true)
		assert.Equal(t, want, counted.counts(), text)
	}
}

func TestEncryptedOrCompressedTrafficIsNotCounted(t *testing.T) {
	for option, counted := range map[string]bool{"parseTime=true": true, "tls=preferred": false, "compress=true": false} {
		original := "bench@tcp(127.0.0.1:1)/shop?" + option
		dsn, release, err := new(traffic).watch(Server{"mysql", original})
		require.NoError(t, err)
		release()
		assert.Equal(t, counted, dsn != original, option)
	}
}
