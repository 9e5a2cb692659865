//go:build linux

package javatc

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/tm"
)

// testPreset2 runs three callers that each load and save one row four times, and roll back their first attempt. Seata's
// coordinator cannot track reads, so with it the queries must lock the row, and log one warning.
func testPreset2(e *env) error {
	log := new(syncbuf.Buffer)
	app := e.open(client.Config{Without: client.CheckedCommits})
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
	assert.Equal(e.t, warnings, strings.Count(log.String(), "falls back to the locks of preset 1"), log.String())
	return e.runGlobal(ampleTimeout, func(context.Context) error { return nil }) // a scenario's outcome includes the status of its last transaction
}
