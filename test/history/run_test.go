//go:build linux

package history

import (
	"bufio"
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const (
	// patience is the timeout after which a wait counts as a hang.
	patience = 3 * time.Minute
	// progressInterval is the time between two progress reports.
	progressInterval = 10 * time.Second
)

// run holds the processes and the recorded transactions of one history.
type run struct {
	t         *testing.T
	dir       string
	seed      uint64
	databases []database
	// coordinators holds the addresses of the coordinators.
	coordinators []string
	commits      int // the number of commits that each process must reach
	processes    []*process
	lives        int
	// strikes holds the faults that can be injected, by name.
	strikes map[string]func()
	entries map[int64]entry
}

// process represents one process of the application, across its restarts.
type process struct {
	child.Process
	service service
	history *bufio.Reader
	partial []byte // the line that is being written
	// committed is the number of its transactions that have committed.
	committed int
	// done is true once all its clients have ended. The number of commits does not show that, because a client may
	// begin a transaction after another client has made the last required commit.
	done bool
}

// newRun creates the tables in the databases, and returns a run that has no processes yet.
func newRun(t *testing.T, seed uint64, commits int, databases ...database) *run {
	t.Helper()
	r := &run{
		t: t, dir: t.TempDir(), seed: seed, commits: commits, databases: databases,
		strikes: map[string]func(){}, entries: map[int64]entry{},
	}
	for _, d := range databases {
		r.prepare(d)
	}
	t.Cleanup(func() {
		if t.Failed() {
			kept, err := os.MkdirTemp("", "qiao-history-")
			t.Logf("what the clients planned and saw is in %s: %v", kept, errors.Join(err, os.CopyFS(kept, os.DirFS(r.dir))))
		}
	})
	return r
}

func (r *run) prepare(d database) {
	r.t.Helper()
	db, err := sql.Open(d.Driver, d.DSN)
	require.NoError(r.t, err)
	defer db.Close()
	dialect, err := datasource.DialectOf(d.Driver)
	require.NoError(r.t, err)
	require.NoError(r.t, datasource.CreateUndoTable(r.t.Context(), db, dialect))
	var known, empty []string
	for id := range lists(r.commits) {
		if exists(id) {
			known = append(known, fmt.Sprintf("(%d, '')", id))
		}
	}
	for id := range accounts {
		empty = append(empty, fmt.Sprintf("(%d, 0)", id))
	}
	for _, statement := range []string{
		"DROP TABLE IF EXISTS list", "DROP TABLE IF EXISTS account", "DROP TABLE IF EXISTS payment",
		"CREATE TABLE list (id INTEGER NOT NULL PRIMARY KEY, items TEXT NOT NULL)",
		"CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, balance BIGINT NOT NULL)",
		"CREATE TABLE payment (number BIGINT NOT NULL PRIMARY KEY, account INTEGER NOT NULL, amount BIGINT NOT NULL)",
		"INSERT INTO list (id, items) VALUES " + strings.Join(known, ", "),
		"INSERT INTO account (id, balance) VALUES " + strings.Join(empty, ", "),
	} {
		_, err := db.ExecContext(r.t.Context(), statement)
		require.NoError(r.t, err, "%s: %s", d.Name, statement)
	}
}

// launch starts or restarts a process.
func (r *run) launch(p *process) {
	r.t.Helper()
	text, err := json.Marshal(p.service)
	require.NoError(r.t, err)
	path := p.service.History + ".service"
	require.NoError(r.t, os.WriteFile(path, text, 0o600))
	p.Command = []string{os.Args[0], "-service", path}
	require.NoError(r.t, p.Start(r.t.Context()))
}

// pause suspends a process for longer than a transaction's timeout.
func pause(pid int) {
	_ = syscall.Kill(pid, syscall.SIGSTOP) // like SIGCONT below, this fails only if the process has ended
	time.Sleep(timeout + timeout/4)        // the pause itself
	_ = syscall.Kill(pid, syscall.SIGCONT)
}

// coordinate adds the coordinators to the run, with strikes that kill or pause each of them.
func (r *run) coordinate(nodes ...*testenv.Coordinator) {
	for i, c := range nodes {
		r.coordinators = append(r.coordinators, c.Address())
		name := fmt.Sprint("coordinator ", i+1)
		r.strikes["kill "+name] = func() {
			c.Kill()
			c.Restart()
		}
		r.strikes["pause "+name] = func() { pause(c.Process().Pid) }
	}
}

// add adds a process of the application with the given number of concurrent clients. It does not start the process.
func (r *run) add(clients int) *process {
	r.t.Helper()
	name := fmt.Sprint("service ", len(r.processes)+1)
	p := &process{service: service{
		Coordinators: r.coordinators, Databases: r.databases,
		Seed: r.seed, Life: r.lives, Clients: clients, Commits: r.commits, History: filepath.Join(r.dir, name+".history"),
	}}
	p.Name = name
	p.Log = filepath.Join(r.dir, name+".log")
	r.lives++
	file, err := os.OpenFile(p.service.History, os.O_CREATE|os.O_RDONLY, 0o600)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = file.Close() })
	p.history = bufio.NewReader(file)
	r.processes = append(r.processes, p)
	return p
}

// start starts the application's processes, and adds strikes for them. Every second process uses LockReads. The first
// process declares that balances go up.
func (r *run) start(processes, clients int) {
	r.t.Helper()
	for i := range processes {
		p := r.add(clients)
		if i%2 == 1 {
			p.service.Isolation = datasource.LockReads
		}
		p.service.Rising = i == 0
		p.Address = testenv.FreeAddress(r.t)
		p.service.Listen = p.Address
		r.t.Cleanup(func() {
			_ = p.Stop() // the log shows why
			log, _ := os.ReadFile(p.Log)
			if bytes.Contains(log, []byte("DATA RACE")) || r.t.Failed() {
				r.t.Errorf("log of %s:\n%s", p.Name, log[max(0, len(log)-8000):])
			}
		})
		r.launch(p)
		r.strikes["pause "+p.Name] = func() { pause(p.PID()) }
		r.strikes["kill "+p.Name] = func() {
			require.NoError(r.t, p.Kill())
			r.follow(p)
			p.partial = p.partial[:0] // the killed process will never finish this line
			p.done = false
			p.service.Life = r.lives
			p.service.Before = p.committed
			r.lives++
			r.launch(p)
		}
	}
}

// follow reads the entries that the process has written since the previous call.
func (r *run) follow(p *process) {
	for {
		text, err := p.history.ReadBytes('\n')
		p.partial = append(p.partial, text...)
		if errors.Is(err, io.EOF) {
			return
		}
		require.NoError(r.t, err)
		if len(p.partial) == 1 { // a process writes an empty line at each start
			p.partial = p.partial[:0]
			continue
		}
		var e entry
		require.NoError(r.t, json.Unmarshal(p.partial, &e), "%s", p.partial)
		p.partial = p.partial[:0]
		if e.Done {
			p.done = true
			continue
		}
		r.entries[e.ID] = e
		if e.Ended && e.Outcome == Committed {
			p.committed++
		}
	}
}

func (r *run) committed() (sum int) {
	for _, p := range r.processes {
		r.follow(p)
		sum += p.committed
	}
	return sum
}

// randomStrikes chooses n strikes, based on the seed. Every strike occurs once before any strike repeats.
func (r *run) randomStrikes(n int) (names []string) {
	random := rand.New(rand.NewPCG(r.seed, 1<<33))
	for len(names) < n {
		all := slices.Sorted(maps.Keys(r.strikes))
		random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		names = append(names, all...)
	}
	return names[:n]
}

// work waits until the clients have committed enough transactions. Meanwhile, it injects the strikes at points that the
// seed determines.
func (r *run) work(strikes ...string) {
	r.t.Helper()
	random := rand.New(rand.NewPCG(r.seed, 1<<32))
	total := r.commits * len(r.processes)
	var at []int
	for range strikes {
		at = append(at, total/10+random.IntN(total*8/10))
	}
	slices.Sort(at)
	deadline := time.Now().Add(patience)
	tell := time.Now().Add(progressInterval)
	for last := 0; ; time.Sleep(10 * time.Millisecond) {
		committed := r.committed()
		if time.Now().After(tell) {
			r.t.Logf("%d of %d committed", committed, total)
			tell = tell.Add(progressInterval)
		}
		if committed > last {
			last, deadline = committed, time.Now().Add(patience)
		}
		if len(at) > 0 && committed >= at[0] {
			r.t.Logf("after %d commits: %s", committed, strikes[0])
			r.strikes[strikes[0]]()
			at = at[1:]
			strikes = strikes[1:]
		}
		if !slices.ContainsFunc(r.processes, func(p *process) bool { return !p.done }) && len(at) == 0 {
			return
		}
		require.True(r.t, time.Now().Before(deadline), "no transaction was committed for %v, after %d", patience, last)
	}
}

// settle waits until all of the coordinator's remaining transactions are waiting for an operator, and returns their
// number.
func (r *run) settle(coordinator string) (stuck float64) {
	r.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		values, err := scrape.Fetch(r.t.Context(), "http://"+coordinator+"/metrics")
		require.NoError(r.t, err)
		open := values["qiao_store_transactions"]
		stuck := values["qiao_transactions_for_operator"]
		if open == stuck {
			return stuck
		}
		require.True(r.t, time.Now().Before(deadline), "%v transactions have not ended, %v wait for an operator", open, stuck)
	}
}

// end waits until all transactions have ended, and returns every anomaly.
func (r *run) end() []Anomaly {
	r.t.Helper()
	var found []Anomaly
	stuck := 0.0
	for _, coordinator := range r.coordinators {
		stuck = max(stuck, r.settle(coordinator))
	}
	if stuck > 0 {
		found = append(found, Anomaly{"dirty row", fmt.Sprintf("%v transactions wait for an operator", stuck)})
	}
	r.committed() // reads the last entries
	r.t.Log(r.summary())
	h, err := r.history(r.t.Context())
	require.NoError(r.t, err)
	return append(found, Check(h)...)
}

// history combines the clients' observations with the final contents of the databases.
func (r *run) history(ctx context.Context) (h History, err error) {
	h.Lists = map[string][]int64{}
	h.Balances = map[string]int64{}
	for _, id := range slices.Sorted(maps.Keys(r.entries)) {
		h.Transactions = append(h.Transactions, r.entries[id].Transaction)
	}
	for _, d := range r.databases {
		db, err := sql.Open(d.Driver, d.DSN)
		if err != nil {
			return h, err
		}
		defer db.Close()
		if err := each(ctx, db, "SELECT id, items FROM list", func(id int, text string) (err error) {
			h.Lists[d.list(id)], err = itemsOf(text)
			return err
		}); err != nil {
			return h, err
		}
		if err := each(ctx, db, "SELECT id, balance FROM account", func(id int, balance int64) error {
			h.Balances[d.account(id)] = balance
			return nil
		}); err != nil {
			return h, err
		}
		if err := each(ctx, db, "SELECT account, SUM(amount) FROM payment GROUP BY account", func(id int, sum int64) error {
			h.Balances[d.payments(id)] = sum
			return nil
		}); err != nil {
			return h, err
		}
	}
	return h, nil
}

func each[V any](ctx context.Context, db *sql.DB, query string, take func(id int, value V) error) error {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var id int
		var value V
		if err := errors.Join(rows.Scan(&id, &value), take(id, value)); err != nil {
			return err
		}
	}
	return rows.Err()
}

// summary counts the transactions by how they ended.
func (r *run) summary() string {
	count := map[string]int{}
	for _, e := range r.entries {
		switch {
		case !e.Ended:
			count["of killed clients"]++
		case e.Outcome == Committed:
			count["committed"]++
		case e.Outcome == Unknown:
			count["unknown"]++
		default:
			count["rolled back"]++
		}
	}
	return fmt.Sprint(len(r.entries), " transactions: ", count)
}
