//go:build linux

package javatc

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/tm"
)

// testLoadAndSave runs three callers that each load and save one row four times, and roll back their first attempt. Seata's
// coordinator cannot track reads, so with it the queries must lock the row, and log one warning.
func testLoadAndSave(e *env) error {
	log := new(syncbuf.Buffer)
	app := e.open(client.Config{})
	db := e.joinWith(app, datasource.Config{Driver: "mysql", DSN: e.dsn, LockWait: patience, Log: slog.New(slog.NewTextHandler(log, nil))})
	deposit := func(outcome error) error {
		return app.TM().Run(e.t.Context(), tm.Options{Timeout: ampleTimeout, Retries: 20}, func(ctx context.Context) error {
			var n int
			if err := db.QueryRowContext(ctx, "SELECT n FROM account WHERE id = 1").Scan(&n); err != nil {
				return err
			}
			_, err := db.ExecContext(ctx, "UPDATE account SET n = ? WHERE id = 1", n+1)
			return errors.Join(err, outcome)
		})
	}
	var callers sync.WaitGroup
	for range 3 {
		callers.Go(func() {
			for _, outcome := range []error{errStop, nil, nil, nil} {
				assert.ErrorIs(e.t, deposit(outcome), outcome)
			}
		})
	}
	callers.Wait()

	warnings := 0
	if e.tc.java {
		warnings = 1
	}
	assert.Equal(e.t, warnings, strings.Count(log.String(), "the coordinator cannot remember reads"), log.String())
	return e.runGlobal(ampleTimeout, func(context.Context) error { return nil }) // a scenario's outcome includes the status of its last transaction
}

// testDefaultsAreRefused begins transactions on Seata's coordinator, which cannot check commits, with a client that has
// every safeguard. No work may run, and the error must name the setting with which all other scenarios pass.
func testDefaultsAreRefused(t *testing.T, tc *coordinator) {
	app, err := client.Open(t.Context(), client.Config{
		Addresses: []string{tc.address}, ApplicationID: newApplicationID(), TMTimeout: patience, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(t, err)

	runErr := app.TM().Run(t.Context(), tm.Options{Retries: 3}, func(context.Context) error {
		t.Error("the function runs in a transaction that the coordinator cannot check")
		return nil
	})
	_, beginErr := app.TM().Begin(t.Context(), tm.Options{})
	for _, err := range []error{runErr, beginErr} {
		assert.ErrorIs(t, err, tm.ErrRefused)
		assert.ErrorContains(t, err, "Without: client.CheckedCommits")
	}
	assert.NoError(t, app.Close(t.Context()), "a refused transaction is not left open")
}
