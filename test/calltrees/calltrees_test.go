package calltrees

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/sony/gobreaker/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
)

var (
	trees = flag.Int("trees", 500, "how many trees have faults; a third as many have none, and Java takes part in a quarter as many")
	seed  = flag.Uint64("seed", 1, "the seed of the trees")
)

// concurrency is how many trees run at once.
const concurrency = 8

func TestCallTrees(t *testing.T) {
	testenv.Integration(t)
	s := startSystem(t, "127.0.0.1", fmt.Sprint("trees.Node", rand.Uint32())) // a new name, because dubbo-go remembers the interfaces of earlier runs
	testTrees(t, s, startBackend(t), *trees)
}

// testTrees runs count trees with faults, and a third as many trees without faults.
func testTrees(t *testing.T, s *system, b backend, count int) {
	t.Run("without faults", func(t *testing.T) {
		app := openApplication(t, s, b)
		app.placeAll(t, "sound", count/3, 0, func(o *order, err, books error) {
			o.assertBooks(t, err, books)
			assert.NoError(t, err, "a correct program was refused:\n%s", o.nodes[0])
			assert.Len(t, o.xids, 1, "a correct program was run again:\n%s", o.nodes[0])
		})
		require.NoError(t, app.client.Close(t.Context())) // Close sends the pending hazard reports
		overview, err := (&operator.Client{Server: b.coordinator}).Overview(t.Context())
		require.NoError(t, err)
		assert.Empty(t, overview.Hazards)
		assert.Empty(t, app.log.String())
	})
	t.Run("with faults", func(t *testing.T) {
		commits := map[fault]int{}
		rollbacks := map[fault]int{}
		openApplication(t, s, b).placeAll(t, "faulty", count, 2, func(o *order, err, books error) {
			o.assertBooks(t, err, books)
			for _, n := range o.nodes {
				struck := n.fired.Load() || n.hurried.Load()
				if struck && err == nil {
					commits[n.fault]++
				} else if struck {
					rollbacks[n.fault]++
				}
			}
		})
		for _, f := range faults {
			if !slices.ContainsFunc(s.routes, func(r *route) bool { return r.canHave(f) }) {
				continue
			}
			t.Logf("%5d committed and %5d did not after a handler of which this is true: %s", commits[f], rollbacks[f], f)
			assert.Positive(t, commits[f]+rollbacks[f], "no tree had the fault: %s", f)
		}
		assert.NotEmpty(t, commits, "an SDK that refuses everything keeps exact books, too")
	})
}

// backend holds the addresses of the coordinator and the database, which all services share.
type backend struct{ coordinator, dsn string }

func startBackend(t *testing.T) backend {
	coordinator, err := servertest.NewServer()
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, coordinator.Close()) })
	dsn := testenv.MariaDB(t)
	plain, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	defer func() { assert.NoError(t, plain.Close()) }()
	_, err = plain.Exec("CREATE TABLE work (run VARCHAR(64) PRIMARY KEY, tree VARCHAR(64) NOT NULL, KEY (tree))")
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.MySQL))
	return backend{coordinator.Address, dsn}
}

// application represents all Go services of a system. They share one client.
type application struct {
	system  *system
	client  *client.Client
	db      *sql.DB
	breaker *gobreaker.CircuitBreaker[string]
	log     syncbuf.Buffer
}

func openApplication(t *testing.T, s *system, b backend) *application {
	app := &application{system: s, breaker: newBreaker()}
	logger := slog.New(slog.NewTextHandler(&app.log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	var err error
	app.client, err = client.Open(t.Context(), client.Config{Addresses: []string{b.coordinator}, ApplicationID: "trees", Logger: logger})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, app.client.Close(context.Background())) })
	app.db, err = datasource.Open(t.Context(), app.client.RM(), datasource.Config{Driver: "mysql", DSN: b.dsn, Log: logger})
	require.NoError(t, err)
	app.db.SetMaxIdleConns(2 * concurrency)
	t.Cleanup(func() { assert.NoError(t, app.db.Close()) })
	return app
}

// placeAll runs count trees with up to maxFaults faults each, and checks each result with checkBooks. It then calls
// placed, for one tree at a time.
func (app *application) placeAll(t *testing.T, name string, count, maxFaults int, placed func(o *order, outcome, books error)) {
	var (
		mu    sync.Mutex
		group errgroup.Group
	)
	group.SetLimit(concurrency)
	for i := range count {
		r := rand.New(rand.NewPCG(*seed, uint64(i)))
		faultCount := min(maxFaults, 1+i%2)
		o := app.newOrder(generate(r, fmt.Sprint(name, i), app.system, faultCount))
		group.Go(func() error {
			last, err := o.place(t.Context())
			books := o.checkBooks(t.Context(), last, err)
			mu.Lock()
			defer mu.Unlock()
			placed(o, err, books)
			return nil
		})
	}
	require.NoError(t, group.Wait())
}

func (app *application) newOrder(nodes []*node) *order {
	o := &order{app: app, nodes: nodes, runs: map[string]*run{}, stored: map[*node]string{}}
	for _, n := range nodes {
		app.system.nodes.Store(n.id, placed{n, o})
	}
	return o
}

func (o *order) assertBooks(t *testing.T, outcome, books error) {
	assert.NoError(t, books, "the initiator got %v after %d attempts at this tree of -seed %d:\n%s", outcome, len(o.xids), *seed, o.nodes[0])
}

// wrongBooks is the error for a mismatch. It lists the rows whose insertion the application saw succeed, and the rows
// that are in the database.
type wrongBooks struct{ seen, committed []string }

func (w wrongBooks) Error() string {
	return fmt.Sprintf("the application saw %v succeed, but %v is committed", w.seen, w.committed)
}

// checkBooks compares the rows in the database with the insertions that the application saw succeed. outcome is the
// initiator's error.
func (o *order) checkBooks(ctx context.Context, last *run, outcome error) error {
	for _, x := range o.xids {
		if _, err := o.app.client.TM().Wait(ctx, x); err != nil {
			return err
		}
	}
	var committed string
	const query = "SELECT COALESCE(GROUP_CONCAT(run ORDER BY BINARY run SEPARATOR ' '), '') FROM work WHERE tree = ?"
	if err := o.app.db.QueryRowContext(ctx, query, o.nodes[0].id).Scan(&committed); err != nil {
		return err
	}
	var seen []string
	if outcome == nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		var err error
		seen, err = o.seen(last)
		if err != nil {
			return err
		}
	}
	if rows := strings.Fields(committed); !slices.Equal(rows, seen) {
		return wrongBooks{seen, rows}
	}
	return nil
}
