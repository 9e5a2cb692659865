//go:build unix

package main

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/slowdb"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

var (
	long = flag.Bool("long", false, "place more orders during more faults, and also on MariaDB")
	seed = flag.Uint64("seed", 0, "repeat the faults of an earlier run; the timing of the processes still varies")
)

const (
	// runMain is the first command-line argument that makes the test binary run the sample's main function.
	runMain = "run-main"

	testExpiry = 2 * time.Second
	testLease  = 2 * time.Second
	// orderInterval is the time between the arrivals of two customers.
	orderInterval = 70 * time.Millisecond
	// eventTimeout limits the wait for events that must happen. It only matters when the test fails.
	eventTimeout = 3 * time.Minute
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == runMain {
		os.Args = os.Args[1:]
		main()
		return
	}
	os.Exit(m.Run())
}

// TestBooksStayExactThroughFaults places orders of all kinds on three replicas with a slow database and unreliable
// services, while the replicas are redeployed, killed and frozen.
func TestBooksStayExactThroughFaults(t *testing.T) {
	t.Run("PostgreSQL", func(t *testing.T) { playThroughFaults(t, "pgx", testenv.PostgreSQL) })
	t.Run("MariaDB", func(t *testing.T) {
		if !*long {
			testenv.LeftTo(t, "make kills")
		}
		playThroughFaults(t, "mysql", testenv.MariaDB)
	})
}

func playThroughFaults(t *testing.T, driver string, newDatabase func(testing.TB) string) {
	// One round of faults takes about 15 seconds. In that time, 15 orders of each scenario arrive.
	rounds := 1
	if *long {
		rounds = 5
	}
	orders := rounds * 15 * len(scenarios)
	logDSN := newDatabase(t)
	logDB := openDatabase(t, driver, logDSN)
	servicesDB := openDatabase(t, driver, newDatabase(t))
	s, err := openServices(t.Context(), servicesDB, driver)
	require.NoError(t, err)
	gateway := &lossyGateway{services: s.handler()}
	server := httptest.NewServer(gateway)
	t.Cleanup(server.Close)
	f := startFleet(t, driver, logDSN, server.URL)

	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(orders)*orderInterval+eventTimeout)
	customers := make([]*customer, orders)
	var playing sync.WaitGroup
	defer playing.Wait()
	defer cancel()
	began := time.Now()
	for i := range customers {
		playing.Go(func() {
			select {
			case <-time.After(time.Duration(i) * orderInterval):
			case <-ctx.Done():
			}
			customers[i] = playOrder(ctx, scenarios[i%len(scenarios)], f.urls, testExpiry)
		})
	}
	for round := range rounds {
		f.freeze()
		f.kill(round%2 == 1)
		f.deploy()
	}
	gateway.repaired.Store(true)
	faultsEnded := time.Now()
	playing.Wait()
	for _, c := range customers {
		require.NoError(t, c.err)
	}
	customersEnded := time.Now()

	// The owner table also holds the engines' pending work, such as the check for unread signals. Rows that only wake a
	// saga for a signal are ignored, because they may outlive the saga by a minute.
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		assert.Zero(t, countRows(t, logDB, "qiao_saga_owner WHERE node <> '(signal)'"), "owner rows")
	}, eventTimeout, 100*time.Millisecond)
	t.Logf("%d rounds of a freeze, a kill and a rolling deployment in %.0fs; %d service calls failed; "+
		"the last order ended %.1fs later, and the last owner row was deleted after %.1fs more",
		rounds, faultsEnded.Sub(began).Seconds(), gateway.failedCalls.Load(), customersEnded.Sub(faultsEnded).Seconds(), time.Since(customersEnded).Seconds())

	require.Equal(t, orders, countRows(t, logDB, "seata_state_machine_inst"), "one saga for each order")
	checkLog(t, logDB, f.urls[0], customers)
	b, err := readBooks(t.Context(), servicesDB)
	require.NoError(t, err)
	require.NoError(t, b.check(customers))
	t.Log(b.summary(customers))
	logOutcomes(t, customers)
}

// checkLog checks that the saga log has the same outcome for every order as its customer received, and that no signal
// still waits for its saga to be stored.
func checkLog(t *testing.T, logDB *sql.DB, replica string, customers []*customer) {
	for _, state := range []sagalog.State{
		sagalog.StateRunning, sagalog.StateSucceeded, sagalog.StateUndone, sagalog.StateHalted, sagalog.StateUndoFailed,
	} {
		listed, err := testenv.Answer(t, func(ctx context.Context) ([]OrderStatus, error) { return listOrders(ctx, replica, state) })
		require.NoError(t, err)
		assert.NoError(t, checkList(listed, state, customers))
	}
	for s, err := range sagalog.List(t.Context(), sagalog.Config{DB: logDB}, sagalog.Filter{UnreadSignals: true}) {
		require.NoError(t, err)
		// A replica may have been killed after it stored a late signal. The repeated webhook was then refused.
		t.Logf("order %s lists unread signals, which the books must account for: %v", s.BusinessKey, s.UnreadSignals)
	}
	early, err := sagalog.EarlySignals(t.Context(), sagalog.Config{DB: logDB}, "")
	require.NoError(t, err)
	assert.Empty(t, early)
}

func logOutcomes(t *testing.T, customers []*customer) {
	for i, s := range scenarios {
		outcomes := map[string]int{}
		for j := i; j < len(customers); j += len(scenarios) {
			outcomes[strings.TrimSpace(string(customers[j].status.State)+" "+customers[j].status.Reason)]++
		}
		t.Logf("%s: %v", s.name, outcomes)
	}
}

func openDatabase(t *testing.T, driver, dsn string) *sql.DB {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	db.SetMaxOpenConns(8)
	db.SetMaxIdleConns(8)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func countRows(t require.TestingT, db *sql.DB, from string) (n int) {
	require.NoError(t, db.QueryRow("SELECT COUNT(*) FROM "+from).Scan(&n))
	return n
}

// lossyGateway fails 12% of the calls to the services, mostly after their work is done.
type lossyGateway struct {
	services    http.Handler
	repaired    atomic.Bool
	failedCalls atomic.Int64
	// failedUndos holds the keys of the undos and refunds that have failed. Each fails only once, because the engine's
	// delay between their retries grows to 30 seconds.
	failedUndos sync.Map
}

func (g *lossyGateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !g.shouldFail(r) {
		g.services.ServeHTTP(w, r)
		return
	}
	g.failedCalls.Add(1)
	if rand.N(4) > 0 {
		g.services.ServeHTTP(httptest.NewRecorder(), r)
	}
	// After a broken connection, Go's HTTP client would repeat the request by itself. Reply with an error status
	// instead, so that the failure reaches the saga.
	http.Error(w, "the test has dropped this call or its answer", http.StatusBadGateway)
}

func (g *lossyGateway) shouldFail(r *http.Request) bool {
	if g.repaired.Load() || rand.N(100) >= 12 {
		return false
	}
	undoKey := r.Header.Get(headerCompensates)
	if r.URL.Path == "/payments/refund" {
		undoKey = r.Header.Get(headerKey)
	}
	if undoKey == "" {
		return true
	}
	_, failedBefore := g.failedUndos.LoadOrStore(undoKey, true)
	return !failedBefore
}

// fleet manages three replica processes. A replacement listens on the address of the process that it replaces.
type fleet struct {
	t        *testing.T
	random   *rand.Rand
	relay    *slowdb.Relay
	logDir   string
	flags    []string // common to all replicas
	urls     []string
	replicas []*child.Process
	launched int
}

func startFleet(t *testing.T, driver, dsn, servicesURL string) *fleet {
	faultSeed := *seed
	if faultSeed == 0 {
		faultSeed = rand.Uint64()
	}
	t.Logf("-seed %d", faultSeed)
	relay, slowDSN := slowdb.Start(t, driver, dsn)
	f := &fleet{t: t, random: rand.New(rand.NewPCG(faultSeed, 0)), relay: relay, logDir: t.TempDir()}
	f.flags = []string{"--dsn", slowDSN, "--services", servicesURL, "--expiry", testExpiry.String(), "--lease", testLease.String()}
	f.varyLatency()
	t.Cleanup(f.showLogs)
	// The first replicas start together on an empty database.
	for range 3 {
		address := testenv.FreeAddress(t)
		f.urls = append(f.urls, "http://"+address)
		f.replicas = append(f.replicas, f.launch(f.newNodeName(), address))
	}
	for _, p := range f.replicas {
		require.NoError(t, p.Await(t.Context()))
	}
	return f
}

func (f *fleet) newNodeName() string { return fmt.Sprintf("node-%02d", f.launched) }

func (f *fleet) launch(node, address string) *child.Process {
	program, err := os.Executable()
	require.NoError(f.t, err)
	p := &child.Process{
		Name: node, Command: slices.Concat([]string{program, runMain, "--node", node, "--listen", address}, f.flags),
		Address: address, Health: "/orders?state=halted", Log: filepath.Join(f.logDir, node+".log"), Signal: syscall.SIGTERM,
	}
	require.NoError(f.t, p.Launch())
	f.launched++
	f.t.Cleanup(func() {
		if !p.Ended() {
			_ = p.Kill()
		}
	})
	return p
}

func (f *fleet) replace(i int, node string) {
	f.replicas[i] = f.launch(node, f.replicas[i].Address)
	require.NoError(f.t, f.replicas[i].Await(f.t.Context()))
	f.varyLatency()
}

// varyLatency sets the database's round trip to between 10 and 20 ms.
func (f *fleet) varyLatency() {
	f.relay.SetDelay(time.Duration(10+f.random.IntN(11)) * time.Millisecond)
}

// deploy performs a rolling deployment: it replaces each replica in turn with a process that has a new node name.
func (f *fleet) deploy() {
	for i, p := range f.replicas {
		require.False(f.t, p.Ended(), "%s has ended by itself", p.Name)
		require.NoError(f.t, p.Stop())
		log, err := os.ReadFile(p.Log)
		require.NoError(f.t, err)
		assert.Contains(f.t, string(log), "stopped cleanly", p.Name)
		f.replace(i, f.newNodeName())
	}
}

// kill ends a random replica with SIGKILL, and starts a replacement. If keepName is true, the replacement has the same
// node name and resumes the sagas immediately. Otherwise the replicas take the sagas over when the killed replica's
// lease has expired.
func (f *fleet) kill(keepName bool) {
	i := f.random.IntN(len(f.replicas))
	require.False(f.t, f.replicas[i].Ended(), "%s has ended by itself", f.replicas[i].Name)
	require.NoError(f.t, f.replicas[i].Kill())
	if keepName {
		f.replace(i, f.replicas[i].Name)
	} else {
		f.replace(i, f.newNodeName())
	}
}

// freeze suspends a random replica for one to two lease periods. When the replica resumes, it continues with sagas that
// other replicas may have taken over.
func (f *fleet) freeze() {
	pid := f.replicas[f.random.IntN(len(f.replicas))].PID()
	require.NoError(f.t, testenv.StopProcess(pid))
	time.Sleep(testLease + time.Duration(f.random.Int64N(int64(testLease)))) // the length of the fault
	require.NoError(f.t, syscall.Kill(pid, syscall.SIGCONT))
}

// showLogs prints the replicas' logs if the test has failed.
func (f *fleet) showLogs() {
	if !f.t.Failed() {
		return
	}
	paths, _ := filepath.Glob(filepath.Join(f.logDir, "*.log"))
	for _, path := range paths {
		log, _ := os.ReadFile(path)
		f.t.Logf("%s:\n%s", filepath.Base(path), log)
	}
}
