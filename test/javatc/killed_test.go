//go:build linux

package javatc

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// briefTimeout is the request timeout in the tests that kill the coordinator.
const briefTimeout = 10 * time.Second

// connectDirectly returns the configuration of an application that bypasses the relay.
func (tc *coordinator) connectDirectly() client.Config {
	return client.Config{Addresses: []string{tc.address}, TMTimeout: briefTimeout, RMTimeout: briefTimeout}
}

// testKilled kills the coordinator. Whatever the applications are doing, they must get typed errors in time. After the
// restart, they must reconnect and register their resources again.
func testKilled(t *testing.T, tc *coordinator) {
	busy := startLoad(newEnv(t, tc, tc.connectDirectly()))
	e := newEnv(t, tc, tc.connectDirectly())
	action := e.action(hooks{})
	toRollBack := e.begin(ampleTimeout)
	toCommit := e.begin(ampleTimeout)
	inOne := xid.NewContext(t.Context(), toRollBack.XID())
	inOther := xid.NewContext(t.Context(), toCommit.XID())
	require.NoError(t, e.add(inOne, 1, 1))
	require.NoError(t, e.addOther(inOne, 1, 1))
	require.NoError(t, action.Try(inOne, hold{"x", 3, 9}))
	require.NoError(t, e.add(inOther, 2, 1))
	require.NoError(t, action.Try(inOther, hold{"y", 2, 7}))

	busy.awaitProgress()
	tc.kill()
	e.whileAway(action.Try, inOne, toCommit)
	tc.restart()

	e.decide(toCommit.Commit)
	e.decide(toRollBack.Rollback)
	require.Eventually(t, func() bool {
		return e.rows(e.plain) == "1=10 2=28 3=30" && e.rows(e.plainOther) == "1=10 2=20 3=30" && e.undoRows() == 0
	}, patience, 20*time.Millisecond, "phase two reaches the resources")
	e.mu.Lock()
	assert.ElementsMatch(t, []string{"try x", "try y", "confirm y", "cancel x"}, e.calls)
	e.mu.Unlock()
	e.await(toRollBack.XID(), protocol.StatusRollbacked, protocol.StatusFinished) // the coordinator knows that the rows are free
	require.NoError(t, e.runGlobal(ampleTimeout, func(ctx context.Context) error { return e.add(ctx, 1, 1) }))
	busy.awaitProgress()
	busy.end()
}

// decide repeats a commit or rollback while the coordinator is unavailable. A Java coordinator may have forgotten the
// transaction by then, so the caller must check the outcome in the rows.
func (e *env) decide(decision func(context.Context) error) {
	e.t.Helper()
	err := decision(e.t.Context())
	for end := time.Now().Add(patience); errors.Is(err, tm.ErrUnavailable) && time.Now().Before(end); err = decision(e.t.Context()) {
		time.Sleep(10 * time.Millisecond)
	}
	if !e.tc.java || !errors.Is(err, tm.ErrNotFound) {
		require.NoError(e.t, err)
	}
}

// whileAway sends every kind of request to a coordinator that is down.
func (e *env) whileAway(try func(context.Context, hold) error, bound context.Context, open *tm.Tx) {
	e.t.Helper()
	ctx := e.t.Context()
	_, _ = e.app.TM().Status(ctx, open.XID()) // makes sure that the client has noticed the lost connection
	var requests sync.WaitGroup
	for name, request := range map[string]func() error{
		"begin":  func() error { return e.runGlobal(ampleTimeout, func(context.Context) error { return nil }) },
		"status": func() error { _, err := e.app.TM().Status(ctx, open.XID()); return err },
		"commit": func() error { return open.Commit(ctx) },
		"resource": func() error {
			return e.app.RM().RegisterResource(ctx, &stub{id: "too-late", kind: protocol.TypeTCC, e: e})
		},
		"AT":    func() error { return e.add(bound, 3, 1) },
		"TCC":   func() error { return try(bound, hold{"z", 1, 1}) },
		"locks": func() error { return e.app.RM().CheckLocks(ctx, open.XID(), protocol.TypeAT, e.resource, "account:1") },
	} {
		requests.Go(func() {
			start := time.Now()
			err := request()
			assert.Less(e.t, time.Since(start), patience, "%s does not hang", name)
			assert.Equal(e.t, "tm.ErrUnavailable", namesOf(err), "%s: %v", name, err)
			var unavailable *tm.Unavailable
			assert.True(e.t, errors.As(err, &unavailable) && unavailable.SafeToRetry, "%s certainly was not carried out: %v", name, err)
		})
	}
	requests.Wait()
	assert.Equal(e.t, "1=11 2=21+7 3=30+9", e.rows(e.plain), "what could not be registered is rolled back")
}

func (e *env) undoRows() (n int) {
	e.t.Helper()
	require.NoError(e.t, e.plain.QueryRow("SELECT COUNT(*) FROM undo_log WHERE log_status = 0").Scan(&n))
	return n
}

// load is an application that runs transactions continuously, eight at a time.
type load struct {
	e       *env
	stop    chan struct{}
	workers sync.WaitGroup

	mu sync.Mutex
	// outcomes counts the transactions by the names of their errors.
	outcomes map[string]int
}

func startLoad(e *env) *load {
	e.t.Helper()
	l := &load{e: e, stop: make(chan struct{}), outcomes: map[string]int{}}
	e.t.Cleanup(func() { // also when the test has failed
		if !l.stopped() {
			close(l.stop)
		}
		l.workers.Wait()
	})
	action := e.action(hooks{})
	for i := range 8 {
		id := 10 + i
		e.mustExec(e.plain, "INSERT INTO account (id, n, held) VALUES (?, 0, 0)", id)
		l.workers.Go(func() {
			// After the kill, only the timeout releases the row. So the timeout is short, unless the machine needs more
			// time.
			for timeout := shortTimeout; !l.stopped(); {
				err := l.transaction(timeout, func(ctx context.Context) error {
					if err := e.add(ctx, id, 1); err != nil {
						return err
					}
					return action.Try(ctx, hold{"load", id, 1})
				})
				if errors.Is(err, tm.ErrTimedOut) {
					timeout = min(2*timeout, time.Minute)
				}
			}
		})
	}
	return l
}

func (l *load) stopped() bool {
	select {
	case <-l.stop:
		return true
	default:
		return false
	}
}

func (l *load) transaction(timeout time.Duration, work func(context.Context) error) error {
	start := time.Now()
	err := l.e.app.TM().Run(l.e.t.Context(), tm.Options{Timeout: timeout}, work)
	assert.Less(l.e.t, time.Since(start), patience, "no transaction hangs: %v", err)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outcomes[namesOf(err)]++
	return err
}

// awaitProgress waits until 20 more transactions have committed.
func (l *load) awaitProgress() {
	l.e.t.Helper()
	before := l.committed()
	require.Eventually(l.e.t, func() bool { return l.committed() >= before+20 }, patience, 20*time.Millisecond)
}

func (l *load) committed() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.outcomes[""]
}

// end stops the load, and checks that every error matches a sentinel that an application can test for. It does not
// check how Seata's coordinator ends the transactions that the kill interrupted, because the SDK has no control over
// that.
func (l *load) end() {
	close(l.stop)
	l.workers.Wait()
	for names, n := range l.outcomes {
		l.e.t.Logf("%5d × %q", n, names)
		first, _, _ := strings.Cut(names, " ")
		assert.True(l.e.t, names == "" || sentinels[first] != nil, "an error without a type: %s", names)
	}
}
