package isolation

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Three transactions each change a row in their own database, and then the row of the next transaction. One of them
// gets a deadlock error and rolls back. The other two must succeed, however short the time between their statements is.
func TestADeadlockOverThreeDatabases(t *testing.T) {
	all := createDatabases(t, "CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, n INTEGER NOT NULL)", "INSERT INTO account VALUES (1, 0)")
	s := start(t, servertest.Start(t), all, datasource.Config{LockWait: patience})
	const change = "UPDATE account SET n = n + 1 WHERE id = 1"
	var changed, done sync.WaitGroup
	changed.Add(len(all))
	results := make([]error, len(all))
	for i := range all {
		done.Go(func() {
			results[i] = s.client.TM().Run(t.Context(), tm.Options{Name: "ring", Timeout: patience}, func(ctx context.Context) error {
				_, err := s.dbs[i].ExecContext(ctx, change)
				changed.Done()
				if err != nil {
					return err
				}
				changed.Wait()
				_, err = s.dbs[(i+1)%len(all)].ExecContext(ctx, change)
				return err
			})
		})
	}
	done.Wait()
	told := 0
	for _, err := range results {
		if err == nil {
			continue
		}
		told++
		require.ErrorIs(t, err, rm.ErrDeadlock)
		assert.ErrorContains(t, err, "waits for row account:1 of ")
		assert.ErrorContains(t, err, "run it again")
	}
	require.Equal(t, 1, told, "%v", errors.Join(results...))
	sum := 0
	for _, db := range s.dbs {
		var n int
		require.NoError(t, db.QueryRowContext(t.Context(), "SELECT n FROM account WHERE id = 1").Scan(&n))
		sum += n
	}
	require.Equal(t, 2*(len(all)-told), sum)
}
