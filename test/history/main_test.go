//go:build linux

package history

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql" // driver "mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // driver "pgx"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // driver "sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

var (
	serviceFile = flag.String("service", "", "be the process of the application that this file describes; for the tests themselves")
	long        = flag.Duration("long", 0, "run the long form for so long: more transactions, and database servers are killed, too")
	seed        = flag.Uint64("seed", 1, "decides what the clients do, and who is killed when")
)

// TestMain runs the tests or, with -service, one process of the application.
func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "4"); err != nil { // the tests wait most of the time
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	if *serviceFile == "" {
		os.Exit(m.Run())
	}
	if err := beService(*serviceFile); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func beService(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var s service
	if err := json.Unmarshal(text, &s); err != nil {
		return err
	}
	done := make(chan struct{})
	go func() { // ends when the parent closes the standard input
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(done)
	}()
	return s.serve(context.Background(), done)
}

// sqlite returns an SQLite database in a new file.
func sqlite(t *testing.T, name string) database {
	return database{name, "sqlite", filepath.Join(t.TempDir(), "test.db") + "?_pragma=journal_mode(wal)&_pragma=synchronous(off)"}
}

// Transactions run across four databases while the application's processes and the coordinator are killed. The clients'
// observations must satisfy the promised isolation level.
func TestHistory(t *testing.T) {
	testenv.Integration(t)
	if *long > 0 {
		testLong(t)
		return
	}
	t.Parallel()
	r := newRun(t, *seed, 45, sqlite(t, "SQLite"), database{"MariaDB", "mysql", testenv.MariaDB(t)},
		database{"MySQL", "mysql", testenv.MySQL(t)}, database{"PostgreSQL", "pgx", testenv.PostgreSQL(t)})
	r.coordinate(testenv.Qiao(t, quickFlags...))
	r.start(2, 4)
	r.work("kill coordinator 1", "kill service 1")
	require.Empty(t, r.end())
}

// Without faults, and with every read checked, a history has enough transactions to show a fractured read.
func TestHistoryOfCheckedReads(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	r := newRun(t, *seed, 250, database{"MariaDB", "mysql", testenv.MariaDB(t)}, database{"PostgreSQL", "pgx", testenv.PostgreSQL(t)})
	r.coordinators = []string{servertest.Start(t)}
	r.start(1, 6)
	r.work()
	require.Empty(t, r.end())
}

// quickFlags makes coordinators retry their phase-two requests sooner than by default.
var quickFlags = []string{"--disk-reserve-mib", "0", "--retry-after", "50ms", "--retry-max", "500ms", "--answer-timeout", "2s"}

// startTwo starts two coordinators that share a store.
func startTwo(t *testing.T, store []string) (nodes []*testenv.Coordinator) {
	for range 2 {
		nodes = append(nodes, testenv.Qiao(t, slices.Concat(store, quickFlags)...))
	}
	return nodes
}

// maxRounds limits the number of histories in the long form, in addition to its time limit.
const maxRounds = 1000

// testLong records and checks one history after another, each with the next seed. It also kills two of the database
// servers, and pauses processes until their transactions have timed out.
func testLong(t *testing.T) {
	maria, mariaDSN := testenv.OwnMariaDB(t)
	postgres, postgresDSN := testenv.OwnPostgreSQL(t)
	redis := testenv.Redis(t)
	kinds := []struct {
		name  string
		start func(*testing.T) []*testenv.Coordinator
	}{
		{"one", func(t *testing.T) []*testenv.Coordinator {
			return []*testenv.Coordinator{testenv.Qiao(t, quickFlags...)}
		}},
		{"a cluster", func(t *testing.T) []*testenv.Coordinator { return testenv.QiaoCluster(t, quickFlags...).Nodes }},
		{"two on MariaDB", func(t *testing.T) []*testenv.Coordinator { return startTwo(t, testenv.StoreFlags(t, mariaDSN)) }},
		{"two on PostgreSQL", func(t *testing.T) []*testenv.Coordinator { return startTwo(t, testenv.StoreFlags(t, postgresDSN)) }},
		{"two on Redis", func(t *testing.T) []*testenv.Coordinator { return startTwo(t, redis.StoreFlags()) }},
	}
	for begin, round := time.Now(), *seed; time.Since(begin) < *long && round < *seed+maxRounds; round++ {
		ok := t.Run(fmt.Sprint("seed ", round), func(t *testing.T) {
			r := newRun(t, round, 400, sqlite(t, "SQLite"), database{"MariaDB", "mysql", mariaDSN},
				database{"MySQL", "mysql", testenv.MySQL(t)}, database{"PostgreSQL", "pgx", postgresDSN})
			kind := kinds[int(round)%len(kinds)]
			t.Log("coordinators: ", kind.name)
			r.coordinate(kind.start(t)...)
			r.start(3, 4)
			for name, server := range map[string]*testenv.Server{"MariaDB": maria, "PostgreSQL": postgres} {
				r.strikes["kill "+name] = func() {
					server.Kill()
					server.Restart()
				}
			}
			r.strikes["pause MariaDB"] = func() { pause(maria.Process().Pid) }
			r.work(r.randomStrikes(14)...)
			require.Empty(t, r.end(), "make history HISTORY='-seed %d' repeats the plans of this history", round)
		})
		if !ok {
			return // the failed round may have left the servers in any state
		}
	}
}

// The same workload must show anomalies if the coordinator is not told about row locks. This shows that the test can
// detect them.
func TestHistoryWithoutLocks(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const most = 10 // several histories, because the interleaving of transactions is random
	for i := range uint64(most) {
		if found := withoutLocks(t, *seed+i); len(found) > 0 {
			t.Log(found)
			return
		}
	}
	t.Fatalf("no anomaly in %d histories", most)
}

func withoutLocks(t *testing.T, seed uint64) []Anomaly {
	r := newRun(t, seed, 30, sqlite(t, "SQLite 1"), sqlite(t, "SQLite 2"))
	r.coordinators = []string{servertest.Start(t)}
	p := r.add(6)
	p.service.Lockless = true
	done := make(chan struct{})
	served := make(chan error)
	go func() { served <- p.service.serve(t.Context(), done) }()
	r.work()
	found := r.end()
	close(done)
	require.NoError(t, <-served)
	return found
}
