package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// controlText has characters that would clear a terminal or break a table.
const controlText = "\x1b[2J\t\n\u009b"

// sagaShop is a service with a saga log. The input of its saga selects how the saga ends.
type sagaShop struct {
	t           *testing.T
	driver, dsn string
	db          *sql.DB
	engine      *saga.Engine
	order       *saga.Flow[string, string]
	// The compensation of a "slow undo" saga sends on undoBegan, waits until undoMayEnd is closed, and then fails.
	undoBegan, undoMayEnd chan struct{}
}

func openSagaShop(t *testing.T, driver, dsn string) *sagaShop {
	db, err := (&sagaDatabase{driver: driver, dsn: dsn}).open()
	require.NoError(t, err)
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: "shop"})
	require.NoError(t, err)
	engine, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, errors.Join(engine.Close(context.Background()), store.Close(), db.Close())) })
	s := &sagaShop{t: t, driver: driver, dsn: dsn, db: db, engine: engine, undoBegan: make(chan struct{}, 100), undoMayEnd: make(chan struct{})}
	s.order = saga.Code("order", "1", s.runOrder)
	require.NoError(t, engine.Register(t.Context(), s.order))
	return s
}

func (s *sagaShop) runOrder(c *saga.Context, outcome string) (string, error) {
	release := func(context.Context, int) error {
		if outcome == "slow undo" {
			s.undoBegan <- struct{}{}
			<-s.undoMayEnd
		}
		if outcome == "undone" {
			return nil
		}
		return errors.New("503" + controlText)
	}
	if _, err := saga.Step(c, "reserve", func(context.Context) (int, error) { return 1, nil }, release); err != nil {
		return "", err
	}
	switch outcome {
	case "undone", "undo-failed", "slow undo":
		return "", errors.New("out of stock")
	case "halted":
		return "", saga.Halt(errors.New("bank is down"))
	case "in doubt":
		_, _ = saga.Step(c, "charge", func(context.Context) (int, error) { return 0, errors.New("timeout") }, nil)
	case "rejects":
		_, err := saga.Await[int](c, "paid", 10*time.Minute)
		return "", errors.Join(err, errors.New("wrong amount"))
	case "waits":
		return saga.Await[string](c, "paid", 10*time.Minute)
	}
	return "", nil
}

func (s *sagaShop) start(key, outcome string) string {
	started, err := s.order.Start(s.t.Context(), s.engine, outcome, saga.StartOptions{BusinessKey: key})
	require.NoError(s.t, err)
	return started.ID
}

func (s *sagaShop) awaitEnd(id string) string {
	_, err := s.engine.Wait(s.t.Context(), id)
	require.NoError(s.t, err)
	return id
}

// run runs a subcommand of qiao saga on the shop's database.
func (s *sagaShop) run(args ...string) (stdout, stderr string, err error) {
	root := newRootCommand()
	var out, progress bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&progress)
	root.SetArgs(slices.Concat([]string{"saga"}, args, []string{"--driver", s.driver, "--dsn", s.dsn}))
	err = root.Execute()
	return out.String(), progress.String(), err
}

// output runs a subcommand that must succeed and must print no control characters.
func (s *sagaShop) output(args ...string) string {
	s.t.Helper()
	out, _, err := s.run(args...)
	require.NoError(s.t, err)
	require.False(s.t, strings.ContainsFunc(out, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }), "%q", out)
	return out
}

func (s *sagaShop) list(flags ...string) (list sagaList) {
	require.NoError(s.t, json.Unmarshal([]byte(s.output(append([]string{"list", "--json"}, flags...)...)), &list))
	return list
}

func (s *sagaShop) listedIDs(flags ...string) (ids []string) {
	for _, found := range s.list(flags...).Sagas {
		ids = append(ids, found.ID)
	}
	return ids
}

func onEachSagaDatabase(t *testing.T, test func(*testing.T, *sagaShop)) {
	testenv.Together(t, map[string]func(*testing.T){
		"MariaDB":    func(t *testing.T) { test(t, openSagaShop(t, "mysql", testenv.MariaDB(t))) },
		"PostgreSQL": func(t *testing.T) { test(t, openSagaShop(t, "pgx", testenv.PostgreSQL(t))) },
		"SQLite":     func(t *testing.T) { test(t, openSagaShop(t, "sqlite", filepath.Join(t.TempDir(), "saga.db"))) },
	})
}

func TestSagaList(t *testing.T) {
	t.Parallel()
	onEachSagaDatabase(t, func(t *testing.T, s *sagaShop) {
		ctx := t.Context()
		assert.Equal(t, "no saga matches\n", s.output("list"))
		assert.JSONEq(t, `{"sagas": [], "more": false, "earlySignals": []}`, s.output("list", "--unread-signals", "--json"))

		ids := map[string]string{"running": s.start("", "waits")}
		for _, outcome := range []string{"undone", "halted", "undo-failed", "in doubt"} {
			ids[outcome] = s.awaitEnd(s.start(outcome+controlText, outcome))
		}
		unread := s.start("order-7", "waits")
		require.NoError(t, s.engine.Signal(ctx, unread, "cancel\x1b", "\u009b"+strings.Repeat("x", 200), saga.SignalOptions{}))
		require.NoError(t, s.engine.Signal(ctx, unread, "paid", "", saga.SignalOptions{}))
		s.awaitEnd(unread)
		longKey := strings.Repeat("k", 100)
		require.NoError(t, s.engine.SignalByKey(ctx, "typo"+controlText, "paid", 70, saga.SignalOptions{}))
		require.NoError(t, s.engine.SignalByKey(ctx, longKey, "paid", 71, saga.SignalOptions{}))

		for _, state := range []string{"running", "undone", "halted", "undo-failed"} {
			assert.Equal(t, []string{ids[state]}, s.listedIDs("--state", state), state)
		}
		assert.Len(t, s.listedIDs("--state", "succeeded"), 2)
		assert.Equal(t, []string{ids["in doubt"]}, s.listedIDs("--in-doubt"))
		assert.Equal(t, []string{unread}, s.listedIDs("--key", "order-7"))
		assert.Len(t, s.listedIDs("--name", "order"), 6)
		assert.Contains(t, s.output("list", "--name", "order@1"), "without the version")

		table := s.output("list")
		t.Log("\n" + table)
		assert.Equal(t, 7, strings.Count(table, "\n"))
		assert.Regexp(t, `^ID +NAME +KEY +STATE +STARTED +NOTE\n`, table)
		assert.Regexp(t, unread+` +order@1 +order-7 +succeeded +[-\d]+ [:\d]+ +unread signals: 1\n`, table)
		assert.Regexp(t, `undo failed: .*503\\x1b.*; failure: out of stock\n`, table)
		assert.Contains(t, table, "steps in doubt: charge\n")
		assert.Equal(t, 1, strings.Count(table, "retrying"), "only the failed undo")

		assert.False(t, s.list("--limit", "6").More)
		assert.True(t, s.list("--limit", "5").More)
		assert.Contains(t, s.output("list", "--limit", "5"), "there are more sagas than these 5")

		signals := s.output("list", "--unread-signals")
		t.Log("\n" + signals)
		assert.Regexp(t, `\n    signal cancel\\x1b, sent .*xxx…\n`, signals)
		assert.Regexp(t, `\ntypo\S+ +paid +[-\d]+ [:\d]+ +70\n`, signals)
		assert.Contains(t, s.output("list", "--unread-signals", "--limit", "1"), "there are more signals than these 1")
		assert.Len(t, s.list("--unread-signals", "--key", longKey).EarlySignals, 1)
		assert.Nil(t, s.list("--unread-signals", "--state", "succeeded").EarlySignals)
	})
}

func TestSagaListShowsUncoveredSignals(t *testing.T) {
	t.Parallel()
	onEachSagaDatabase(t, func(t *testing.T, s *sagaShop) {
		s.awaitEnd(s.start("unpaid", "undone"))
		id := s.start("underpaid", "rejects")
		require.NoError(t, s.engine.Signal(t.Context(), id, "paid", 70, saga.SignalOptions{}))
		s.awaitEnd(id)
		assert.Regexp(t, `NOTE\n`+id+` .*uncovered signals: 1\n    signal paid, sent .*: 70\n$`, s.output("list", "--uncovered-signals"))
		assert.Empty(t, s.list("--unread-signals").Sagas)
	})
}

func TestSagaStop(t *testing.T) {
	t.Parallel()
	onEachSagaDatabase(t, func(t *testing.T, s *sagaShop) {
		id := s.awaitEnd(s.start("order-1", "undo-failed"))
		assert.Contains(t, s.output("list"), "retrying; undo failed")
		assert.Equal(t, "saga "+id+": its retries are stopped; its state is undo-failed\n", s.output("stop", id))
		assert.NotContains(t, s.output("list"), "retrying")
		assert.Equal(t, "saga "+id+": no retries were scheduled; its state is undo-failed\n", s.output("stop", id))
		assert.JSONEq(t, `{"id": "`+id+`", "stopped": false, "state": "undo-failed"}`, s.output("stop", id, "--json"))

		assert.Contains(t, s.output("stop", s.start("order-2", "waits")), "does not stop a running saga")
		_, _, err := s.run("stop", "order-2")
		assert.ErrorIs(t, err, sagalog.ErrNotFound)

		slow := s.start("order-3", "slow undo")
		<-s.undoBegan
		_, progress, err := s.run("stop", slow, "--timeout", "2s")
		assert.ErrorContains(t, err, "an attempt is still in progress after 2s")
		assert.Equal(t, "waiting up to 2s for the attempt that is in progress\n", progress)

		// The attempt ends only after the command has printed that it is waiting.
		result, err := stopSagaRetries(t.Context(), sagalog.Config{DB: s.db}, slow, time.Minute, closeOnWrite(s.undoMayEnd))
		require.NoError(t, err)
		assert.Equal(t, &sagaStopResult{ID: slow, Stopped: true, State: sagalog.StateUndoFailed}, result)
	})
}

// closeOnWrite is a writer that closes its channel when it is written to, which may happen only once.
type closeOnWrite chan struct{}

func (c closeOnWrite) Write(p []byte) (int, error) {
	close(c)
	return len(p), nil
}

func TestSagaListAndStopRefuseWrongArguments(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		"--dsn is missing":               {"list"},
		`--state "failed": want running`: {"list", "--state", "failed"},
		"--limit 0: want 1 or more":      {"list", "--limit", "0"},
		"takes no arguments":             {"list", "running"},
		"want the ID of one saga":        {"stop"},
		"--timeout 0s: want more":        {"stop", "7", "--timeout", "0s"},
	} {
		_, err := runSaga(args...)
		assert.ErrorContains(t, err, want)
		assert.ErrorAs(t, err, new(usageError), "%v", args)
	}
	missing := filepath.Join(t.TempDir(), "typo.db")
	_, err := runSaga("list", "--driver", "sqlite", "--dsn", missing)
	assert.ErrorIs(t, err, os.ErrNotExist)
	assert.NoFileExists(t, missing)
}
