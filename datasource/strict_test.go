package datasource_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const increment = "UPDATE counter SET n = n + 1"

func connect(t *testing.T, cfg client.Config) *client.Client {
	cfg.Addresses = []string{servertest.Start(t)}
	cfg.ApplicationID = "shop"
	c, err := client.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	return c
}

// openCounter opens the test database with cfg, and creates the table counter with one row.
func openCounter(t *testing.T, cfg datasource.Config) (*shop, *client.Client) {
	prepared(t, cfg.Driver, cfg.DSN)
	c := connect(t, client.Config{})
	db, err := datasource.Open(t.Context(), c.RM(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	s := &shop{T: t, tm: c.TM(), db: db}
	s.exec(t.Context(), "CREATE TABLE counter (id INT PRIMARY KEY, n INT)")
	s.exec(datasource.AllowLocal(t.Context()), "INSERT INTO counter VALUES (1, 0)")
	return s, c
}

func TestStrictRefuses(t *testing.T) {
	for name, cfg := range map[string]datasource.Config{"AT": {}, "XA": {Mode: datasource.XA}, "AlsoXA": {AlsoXA: true}} {
		t.Run(name, func(t *testing.T) {
			cfg.Driver, cfg.DSN = "mysql", testenv.MariaDB(t)
			s, _ := openCounter(t, cfg)
			refused := func(_ any, err error) {
				t.Helper()
				require.ErrorIs(t, err, datasource.ErrLocalWrite)
				require.Regexp(t, `at \S+strict_test.go:\d+`, err.Error())
			}
			works := func(_ any, err error) { t.Helper(); require.NoError(t, err) }
			transact := func(ctx context.Context, first func(*sql.Tx)) {
				tx, err := s.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				first(tx)
				works(tx.Exec(increment))
				require.NoError(t, tx.Commit())
			}
			for _, joins := range []func(context.Context, *sql.Tx){
				func(ctx context.Context, tx *sql.Tx) { works(tx.ExecContext(ctx, increment)) },
				func(ctx context.Context, tx *sql.Tx) { works(tx.PrepareContext(ctx, increment)) },
			} {
				ctx, end := s.begin()
				transact(t.Context(), func(tx *sql.Tx) {
					refused(tx.Exec(increment))
					joins(datasource.WithXA(ctx), tx)
				})
				end(false)
			}
			ctx, end := s.begin()
			outside, _ := tm.Suspend(ctx)
			s.exec(outside, increment)
			transact(datasource.AllowLocal(t.Context()), func(*sql.Tx) {})
			transact(datasource.AllowLocal(ctx), func(*sql.Tx) {})
			end(false)

			stmt, err := s.db.Prepare(increment)
			require.NoError(t, err)
			defer stmt.Close()
			refused(stmt.Exec())
			refused(stmt.Query())
			refused(s.db.Exec(increment+" WHERE id = ?", 1))
			refused(s.db.Query("DELETE FROM counter RETURNING id"))
			require.Equal(t, 2, s.number("SELECT n FROM counter FOR UPDATE"))
		})
	}
}

func TestStrictAcceptsNotSupportedWithoutATransaction(t *testing.T) {
	s, _ := openCounter(t, datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t), Strict: datasource.StrictRefuse})
	err := tm.New(nil).Run(t.Context(), tm.Options{Propagation: tm.NotSupported}, func(ctx context.Context) error {
		_, err := s.db.ExecContext(ctx, increment)
		return err
	})
	require.NoError(t, err)
}

func TestStrictLogsEachCallSiteOnce(t *testing.T) {
	var log strings.Builder
	s, _ := openCounter(t, datasource.Config{
		Driver: "sqlite", DSN: testenv.SQLite(t), Strict: datasource.StrictLog, Log: slog.New(slog.NewTextHandler(&log, nil)),
	})
	for range 3 {
		s.exec(t.Context(), increment)
		s.exec(t.Context(), increment)
	}
	require.Equal(t, 6, s.number("SELECT n FROM counter"))
	require.Equal(t, 2, strings.Count(log.String(), "strict_test.go:"), log.String())
}

func openStrict(t *testing.T) (*shop, *client.Client) {
	return openCounter(t, datasource.Config{Driver: "mysql", DSN: testenv.MariaDB(t)})
}

func TestStrictAcceptsTheRelay(t *testing.T) {
	s, _ := openStrict(t)
	ctx := t.Context()
	require.NoError(t, outbox.CreateTables(ctx, s.db, "mysql"))
	box, err := outbox.Open(ctx, s.db, "mysql")
	require.NoError(t, err)
	require.ErrorIs(t, box.Put(ctx, s.db, outbox.Message{Topic: "a"}), datasource.ErrLocalWrite)
	require.NoError(t, box.Put(datasource.AllowLocal(ctx), s.db, outbox.Message{Topic: "a"}))
	relay, err := outbox.StartRelay(box, outbox.RelayConfig{Send: func(context.Context, []outbox.Message) error { return nil }})
	require.NoError(t, err)
	defer relay.Close()
	require.Eventually(t, func() bool { return s.number("SELECT COUNT(*) FROM qiao_outbox") == 0 }, testTimeout, 10*time.Millisecond)
}

func TestStrictAcceptsTCCAndItsFence(t *testing.T) {
	s, c := openStrict(t)
	require.NoError(t, fence.CreateTable(t.Context(), s.db, "mysql"))
	f, err := fence.New(s.db, "")
	require.NoError(t, err)
	phase := func(ctx context.Context, tx *sql.Tx, _ struct{}) error {
		_, beside := s.db.ExecContext(datasource.AllowLocal(ctx), increment)
		_, within := tx.Exec(increment)
		return errors.Join(beside, within)
	}
	action, err := tcc.Register(t.Context(), c.RM(),
		fence.Guard(f, fence.Action[struct{}]{Name: "count", Try: phase, Confirm: phase, Cancel: phase}))
	require.NoError(t, err)
	for _, commit := range []bool{true, false} {
		ctx, end := s.begin()
		require.NoError(t, action.Try(ctx, struct{}{}))
		end(commit)
	}
	require.Equal(t, 8, s.number("SELECT n FROM counter"))
	s.exec(datasource.AllowLocal(t.Context()), "UPDATE tcc_fence_log SET gmt_modified = '2020-01-01'")
	deleted, err := f.Clean(t.Context(), time.Hour)
	require.NoError(t, err)
	require.Positive(t, deleted)
}

func TestStrictAcceptsSagasAndTheirLog(t *testing.T) {
	s, _ := openStrict(t)
	ctx := t.Context()
	require.NoError(t, sagalog.CreateTables(ctx, s.db))
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: s.db, Node: "a"})
	require.NoError(t, err)
	defer store.Close()
	engine, err := saga.Open(ctx, saga.Config{Store: store})
	require.NoError(t, err)
	defer engine.Close(ctx)
	flow := saga.Code("count", "1", func(c *saga.Context, _ struct{}) (int, error) {
		return saga.Step(c, "count", func(ctx context.Context) (int, error) {
			_, err := s.db.ExecContext(ctx, increment)
			return 0, err
		}, nil)
	})
	require.NoError(t, engine.Register(ctx, flow))
	started, err := flow.Start(ctx, engine, struct{}{}, saga.StartOptions{})
	require.NoError(t, err)
	_, err = started.Wait(ctx)
	require.NoError(t, err)
}

func TestStrictAcceptsTheInboxButChecksItsWork(t *testing.T) {
	s, _ := openCounter(t, datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t)})
	ctx := t.Context()
	require.NoError(t, datasource.CreateUndoTable(ctx, s.db, datasource.SQLite))
	require.NoError(t, outbox.CreateInboxTable(ctx, s.db, "sqlite"))
	inbox, err := outbox.OpenInbox(ctx, s.db, "sqlite", "counter")
	require.NoError(t, err)
	apply := func(work context.Context) error {
		_, err := inbox.Apply(ctx, "1", func(tx *sql.Tx) error {
			_, err := tx.ExecContext(work, increment)
			return err
		})
		return err
	}
	require.ErrorIs(t, apply(ctx), datasource.ErrLocalWrite)
	for range 2 {
		require.NoError(t, apply(datasource.AllowLocal(ctx)))
	}
	require.Equal(t, 1, s.number("SELECT n FROM counter"))
}

func TestStrictAcceptsLocalTables(t *testing.T) {
	cfg := datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t), LocalTables: "sessions, Users"}
	s, c := openCounter(t, cfg)
	const signUp = "INSERT INTO users (name) VALUES ('ann')"
	s.exec(t.Context(), "CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT)")
	s.exec(t.Context(), signUp)

	_, err := s.db.Exec(signUp + "; " + increment)
	require.ErrorIs(t, err, datasource.ErrLocalWrite)
	require.Regexp(t, `middleware.*AllowLocal.*"counter", add it to LocalTables`, err.Error())

	require.NoError(t, s.tm.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		outside, _ := tm.Suspend(ctx)
		s.exec(outside, signUp)
		s.exec(ctx, "UPDATE counter SET n = (SELECT COUNT(*) FROM users)")
		_, err := s.db.Exec(increment)
		require.ErrorIs(t, err, datasource.ErrLocalWrite)
		require.NotContains(t, err.Error(), "add it to LocalTables")

		_, err = s.db.ExecContext(ctx, signUp)
		require.ErrorContains(t, err, "local table users")
		tx, err := s.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer tx.Rollback()
		_, err = tx.Exec(signUp)
		require.ErrorContains(t, err, "local table users")
		return nil
	}))
	require.Equal(t, 2, s.number("SELECT COUNT(*) FROM users"))

	cfg.LocalTables = "users sessions"
	_, err = datasource.Open(t.Context(), c.RM(), cfg)
	require.ErrorContains(t, err, "separated by commas")
}

// A handler that has lost its context may create a table before it writes. That does not make it a migration.
func TestStrictRefusesAWriteAfterDDL(t *testing.T) {
	s, _ := openStrict(t)
	tx, err := s.db.Begin()
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = tx.Exec("CREATE TABLE IF NOT EXISTS log_2026 (id INT)")
	require.NoError(t, err)
	_, err = tx.Exec(increment)
	require.ErrorIs(t, err, datasource.ErrLocalWrite)
}
