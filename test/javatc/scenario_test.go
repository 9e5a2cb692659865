//go:build linux

package javatc

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // the driver of the second database

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/tm"
)

// scenario is a test case that runs against each coordinator, in databases of its own.
type scenario struct {
	name string
	// play runs the scenario, and returns the error that the application gets.
	play func(e *env) error
	want outcome
	// onJava adjusts the expected outcome where Seata's coordinator differs from ours.
	onJava func(want *outcome)
}

// outcome is the state after a scenario, once phase two has settled.
type outcome struct {
	// errors are the names of all sentinels that the application's error
	// matches, in alphabetical order.
	errors string
	// rows shows both databases, as in "1=10 2=20 3=30 / 1=10 2=20 3=30". An amount that a TCC action holds is appended
	// to its row, as in 1=10+5.
	rows string
	// calls lists the calls of resources and actions, in order.
	calls string
	// undo counts the undo records of branches that still have something to undo.
	undo int
	// locked means that rows 1 to 3 of the first database are still locked.
	locked bool
	// status is the status of the last transaction. Seata's coordinator forgets finished transactions.
	status protocol.GlobalStatus
}

// untouched are the rows at the start of every scenario.
const untouched = "1=10 2=20 3=30 / 1=10 2=20 3=30"

// sentinels are all the errors that an application can distinguish with errors.Is.
var sentinels = map[string]error{
	"errStop": errStop, "errHolder": errHolder, "errFailFast": errFailFast,
	"fence.ErrSuspended": fence.ErrSuspended,
	"rm.ErrLockConflict": rm.ErrLockConflict, "rm.ErrNotActive": rm.ErrNotActive,
	"rm.ErrRefused":   rm.ErrRefused,
	"tm.ErrHeuristic": tm.ErrHeuristic, "tm.ErrNotFound": tm.ErrNotFound,
	"tm.ErrOutcomeUnknown": tm.ErrOutcomeUnknown, "tm.ErrRefused": tm.ErrRefused,
	"tm.ErrRollbackOnly": tm.ErrRollbackOnly, "tm.ErrRolledBack": tm.ErrRolledBack,
	"tm.ErrTimedOut": tm.ErrTimedOut, "tm.ErrUnavailable": tm.ErrUnavailable,
}

var (
	// errStop is an error of the application itself.
	errStop = errors.New("the application wants to stop")
	// errHolder marks a lock conflict that named the lock's holder.
	errHolder = errors.New("the holder is known")
	// errFailFast marks a lock conflict that said that waiting is useless.
	errFailFast = errors.New("waiting is of no use")
)

// namesOf returns the names of the sentinels that err matches, or the text of err if it matches none.
func namesOf(err error) string {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(sentinels)) {
		if errors.Is(err, sentinels[name]) {
			names = append(names, name)
		}
	}
	if err != nil && names == nil {
		return err.Error()
	}
	return strings.Join(names, " ")
}

// env is the environment of a scenario: an application with two databases, which reaches a coordinator through a relay.
type env struct {
	t     *testing.T
	tc    *coordinator
	relay *relay.Relay
	app   *client.Client
	// participant is another application, which bypasses the relay and serves the stubs.
	participant   *client.Client
	participantID string
	// db and other take part in global transactions; db is MariaDB, other SQLite.
	db, other *sql.DB
	// plain and plainOther access the databases of db and other outside of global transactions.
	plain, plainOther *sql.DB
	// resource is the resource id of db.
	resource, dsn string

	mu      sync.Mutex
	calls   []string
	lastXID string
}

// run runs the scenario against one coordinator, and waits for the expected outcome.
func (s scenario) run(t *testing.T, tc *coordinator) {
	e := newEnv(t, tc, client.Config{})
	err := s.play(e)
	want := s.want
	if tc.java {
		want.status = protocol.StatusFinished
		if s.onJava != nil {
			s.onJava(&want)
		}
	}
	got := e.outcome()
	for end := time.Now().Add(patience); got != want && time.Now().Before(end); got = e.outcome() {
		got.errors = namesOf(err)
		if got.errors != want.errors || got == want {
			break // waiting cannot correct a wrong error
		}
		time.Sleep(pollInterval)
	}
	got.errors = namesOf(err)
	assert.Equal(t, want, got, "the application's error: %v", err)
}

func newEnv(t *testing.T, tc *coordinator, cfg client.Config) *env {
	t.Helper()
	e := &env{t: t, tc: tc, relay: relay.New(t), dsn: testenv.MariaDB(t)}
	e.relay.LeadTo(tc.address)
	e.plain = e.createTables("mysql", e.dsn)
	file := testenv.SQLite(t)
	e.plainOther = e.createTables("sqlite", file)
	e.app = e.open(cfg)
	e.participantID = newApplicationID()
	e.participant = tc.openClient(t, client.Config{ApplicationID: e.participantID})
	e.db, e.other = e.join(e.app, "mysql", e.dsn), e.join(e.app, "sqlite", file)
	var err error
	e.resource, err = datasource.MySQLResourceID(e.dsn)
	require.NoError(t, err)
	return e
}

// open opens a client, behind the relay unless cfg has an address.
func (e *env) open(cfg client.Config) *client.Client {
	e.t.Helper()
	cfg.ApplicationID = newApplicationID()
	if cfg.Addresses == nil {
		cfg.Addresses = []string{e.relay.Address()}
	}
	return e.tc.openClient(e.t, cfg)
}

// openOther opens a client of another application, not behind the relay.
func (e *env) openOther() *client.Client {
	e.t.Helper()
	return e.tc.openClient(e.t, client.Config{ApplicationID: newApplicationID()})
}

// newApplicationID returns a unique application id. A Java coordinator treats all processes of an application on one
// host as interchangeable, so each scenario needs its own id.
func newApplicationID() string { return "go-service-" + rand.Text() }

// openClient opens a client with long request timeouts, and closes it when the test ends. The client connects directly
// unless cfg has an address. It keeps every safeguard that the coordinator supports.
func (tc *coordinator) openClient(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	if cfg.Addresses == nil {
		cfg.Addresses = []string{tc.address}
	}
	if tc.java {
		cfg.Without |= client.CheckedCommits
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.TMTimeout, cfg.RMTimeout = cmp.Or(cfg.TMTimeout, patience), cmp.Or(cfg.RMTimeout, patience)
	c, err := client.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		assert.NoError(t, c.Close(ctx))
	})
	return c
}

// join opens a database that takes part in global transactions.
func (e *env) join(c *client.Client, driver, dsn string) *sql.DB {
	e.t.Helper()
	return e.joinWith(c, datasource.Config{Driver: driver, DSN: dsn, LockWait: time.Second})
}

func (e *env) joinWith(c *client.Client, cfg datasource.Config) *sql.DB {
	e.t.Helper()
	cfg.BusyWait = patience
	db, err := datasource.Open(e.t.Context(), c.RM(), cfg)
	require.NoError(e.t, err)
	e.t.Cleanup(func() { assert.NoError(e.t, db.Close()) })
	return db
}

// createTables creates the tables of a database, and returns a handle that takes no part in global transactions.
func (e *env) createTables(driver, dsn string) *sql.DB {
	e.t.Helper()
	db, err := sql.Open(driver, dsn)
	require.NoError(e.t, err)
	e.t.Cleanup(func() { assert.NoError(e.t, db.Close()) })
	dialect, err := datasource.DialectOf(driver)
	require.NoError(e.t, err)
	require.NoError(e.t, datasource.CreateUndoTable(e.t.Context(), db, dialect))
	require.NoError(e.t, fence.CreateTable(e.t.Context(), db, driver))
	e.mustExec(db, "CREATE TABLE account (id BIGINT NOT NULL PRIMARY KEY, n BIGINT NOT NULL, held BIGINT NOT NULL)")
	e.mustExec(db, "INSERT INTO account (id, n, held) VALUES (1, 10, 0), (2, 20, 0), (3, 30, 0)")
	return db
}

func (e *env) mustExec(db *sql.DB, statement string, args ...any) {
	e.t.Helper()
	_, err := db.ExecContext(e.t.Context(), statement, args...)
	require.NoError(e.t, err, statement)
}

// begin begins a transaction explicitly, for scenarios that Run cannot express.
func (e *env) begin(timeout time.Duration) *tm.Tx {
	e.t.Helper()
	tx, err := e.app.TM().Begin(e.t.Context(), tm.Options{Name: e.t.Name(), Timeout: timeout})
	require.NoError(e.t, err)
	e.setLastXID(tx.XID())
	return tx
}

// undecided begins a transaction with a short timeout, and calls change in it. On a busy machine, the timeout may
// expire first. undecided then starts again with twice the timeout.
func (e *env) undecided(change func(ctx context.Context) error) *tm.Tx {
	e.t.Helper()
	for timeout := shortTimeout; ; timeout *= 2 {
		tx := e.begin(timeout)
		err := change(xid.NewContext(e.t.Context(), tx.XID()))
		if !errors.Is(err, rm.ErrNotActive) {
			require.NoError(e.t, err)
			return tx
		}
	}
}

// runGlobal runs fn as a global transaction.
func (e *env) runGlobal(timeout time.Duration, fn func(ctx context.Context) error) error {
	err := e.app.TM().Run(e.t.Context(), tm.Options{Name: e.t.Name(), Timeout: timeout}, fn)
	e.setLastXID(e.relay.LastBegun())
	return err
}

func (e *env) setLastXID(x string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lastXID = x
}

func (e *env) called(format string, args ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.calls = append(e.calls, fmt.Sprintf(format, args...))
}

// add adds n to a row of db with a single statement.
func (e *env) add(ctx context.Context, id, n int) error {
	_, err := e.db.ExecContext(ctx, "UPDATE account SET n = n + ? WHERE id = ?", n, id)
	return err
}

// addOther is like add, for the other database.
func (e *env) addOther(ctx context.Context, id, n int) error {
	_, err := e.other.ExecContext(ctx, "UPDATE account SET n = n + ? WHERE id = ?", n, id)
	return err
}

// status asks the coordinator for the status of x.
func (e *env) status(x string) protocol.GlobalStatus {
	e.t.Helper()
	status, err := e.app.TM().Status(e.t.Context(), x)
	require.NoError(e.t, err)
	return status
}

// await waits until the transaction has one of the statuses.
func (e *env) await(x string, among ...protocol.GlobalStatus) {
	e.t.Helper()
	awaitStatus(e.t, e.app, x, among...)
}

// awaitStatus waits until x has one of the statuses. It may be called from any goroutine.
func awaitStatus(t *testing.T, c *client.Client, x string, among ...protocol.GlobalStatus) {
	t.Helper()
	assert.Eventually(t, func() bool {
		status, err := c.TM().Status(t.Context(), x)
		return err == nil && slices.Contains(among, status)
	}, patience, pollInterval, "%s does not get to %v", x, among)
}

// outcome returns the current state, without the field errors.
func (e *env) outcome() outcome {
	e.t.Helper()
	e.mu.Lock()
	got := outcome{calls: strings.Join(e.calls, ", ")}
	x := e.lastXID
	e.mu.Unlock()
	got.rows = e.rows(e.plain) + " / " + e.rows(e.plainOther)
	for _, db := range []*sql.DB{e.plain, e.plainOther} {
		var n int
		require.NoError(e.t, db.QueryRow("SELECT COUNT(*) FROM undo_log WHERE log_status = 0").Scan(&n))
		got.undo += n
	}
	got.status = e.status(x)
	stranger, err := e.app.TM().Begin(e.t.Context(), tm.Options{Name: "stranger"})
	require.NoError(e.t, err)
	err = e.app.RM().CheckLocks(e.t.Context(), stranger.XID(), protocol.TypeAT, e.resource, "account:1,2,3")
	got.locked = errors.Is(err, rm.ErrLockConflict)
	if !got.locked {
		require.NoError(e.t, err)
	}
	require.NoError(e.t, stranger.Rollback(e.t.Context()))
	return got
}

func (e *env) rows(db *sql.DB) string {
	e.t.Helper()
	rows, err := db.QueryContext(e.t.Context(), "SELECT id, n, held FROM account ORDER BY id")
	require.NoError(e.t, err)
	defer rows.Close()
	var all []string
	for rows.Next() {
		var id, n, held int
		require.NoError(e.t, rows.Scan(&id, &n, &held))
		row := fmt.Sprintf("%d=%d", id, n)
		if held != 0 {
			row += fmt.Sprintf("+%d", held)
		}
		all = append(all, row)
	}
	require.NoError(e.t, rows.Err())
	return strings.Join(all, " ")
}
