package isolation

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/txtest"
	"github.com/qiao-tx/qiao/tm"
)

// failureLog collects the failures of a txtest run.
type failureLog struct {
	testing.TB
	text string
}

func (f *failureLog) Errorf(format string, args ...any) { f.text += fmt.Sprintf(format, args...) }

func TestALoadWithoutTheContextIsReportedIfItsValueIsOverwritten(t *testing.T) {
	coordinator := txtest.Start(t)
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, coordinator.Address)
	var log syncbuf.Buffer
	db, err := datasource.Open(t.Context(), newRM(t, coordinator.Address),
		datasource.Config{Driver: b.driver, DSN: b.dsn, Log: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err)
	defer db.Close()

	type action = func(context.Context) error
	with := func(statement string) action {
		return func(ctx context.Context) error { return inLocalTx(statement)(ctx, db) }
	}
	without := func(other context.Context, query string) action {
		return func(context.Context) error { return inAutocommit(query)(other, db) }
	}
	inRun := func(actions ...action) action {
		return func(ctx context.Context) error {
			return b.tm.Run(ctx, tm.Options{}, func(ctx context.Context) (err error) {
				for _, do := range actions {
					err = errors.Join(err, do(ctx))
				}
				return err
			})
		}
	}
	const loadRow, saveRow = "SELECT * FROM account WHERE id = 1", "UPDATE account SET n = 110 WHERE id = 1"
	lost := without(t.Context(), loadRow)
	inOtherGoroutine := func(context.Context) error {
		done := make(chan error)
		go func() { done <- inRun(lost)(t.Context()) }()
		return <-done
	}
	peekBeforeCommit := func(ctx context.Context) error {
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		run(ctx, t, tx, saveRow)
		return errors.Join(lost(ctx), tx.Commit())
	}
	reset := func(ctx context.Context) error {
		return inAutocommit("UPDATE account SET n = 100, version = 0")(ctx, b.plain)
	}
	warned := func() int { return strings.Count(log.String(), "without its context") }

	for name, correct := range map[string]action{
		"another table":      inRun(without(t.Context(), "SELECT * FROM owner"), with(saveRow)),
		"another column":     inRun(without(t.Context(), "SELECT code FROM account WHERE n > 0"), with(saveRow)),
		"a count":            inRun(without(t.Context(), "SELECT count(*) FROM account"), with(saveRow)),
		"AllowDirty":         inRun(without(datasource.AllowDirty(t.Context()), loadRow), with(saveRow)),
		"AllowLocal":         inRun(without(datasource.AllowLocal(t.Context()), loadRow), with(saveRow)),
		"a relative change":  inRun(lost, with("UPDATE account SET n = n + 1 WHERE id = 1")),
		"a version":          inRun(lost, with("UPDATE account SET n = 5, version = 1 WHERE id = 1 AND version = 0")),
		"a new row":          inRun(lost, with("INSERT INTO account VALUES (9, 9, 1, 1, 0);DELETE FROM account WHERE id = 9")),
		"a proper load too":  inRun(with(loadRow), lost, with(saveRow)),
		"between two writes": inRun(with(saveRow), lost, with("UPDATE account SET n = 5 WHERE id = 1")),
		"after the write":    inRun(peekBeforeCommit),
		"another goroutine":  inRun(inOtherGoroutine, with(saveRow)),
		"an earlier Run": func(ctx context.Context) error {
			return errors.Join(inRun(lost)(ctx), lost(ctx), inRun(with(saveRow))(ctx))
		},
	} {
		require.NoError(t, reset(t.Context()))
		require.NoError(t, correct(t.Context()), name)
		require.Zero(t, warned(), name)
	}

	innerRun := func(context.Context) error { return inRun()(t.Context()) }
	require.NoError(t, reset(t.Context()))
	require.NoError(t, inRun(lost, innerRun, with(saveRow))(t.Context()))
	assert.Equal(t, 1, warned())

	flow := txtest.Flow{Databases: map[string]*sql.DB{"bank": b.usual}, Reset: reset, Run: inRun(lost, with(saveRow)), Skip: []string{"late writes"}}
	failures := &failureLog{TB: t}
	coordinator.Atomic(failures, flow)
	assert.Equal(t, 1, strings.Count(failures.text, "load without context: SELECT * FROM account"), failures.text)
	flow.Skip = append(flow.Skip, "load without context")
	coordinator.Atomic(t, flow)
	assert.Equal(t, 1, warned(), "each query is logged once")
}
