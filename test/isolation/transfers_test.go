package isolation

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Many transactions change a few rows in three databases, and some of them roll back. In the end, each row must have
// exactly the committed changes: no committed change is lost or undone, and no rolled-back change remains.
func TestNoUpdateIsLost(t *testing.T) {
	const workers, each, rows = 6, 8, 2
	all := createDatabases(t, "CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, n INTEGER NOT NULL)", "INSERT INTO account VALUES (0, 0), (1, 0)")
	s := start(t, servertest.Start(t), all, datasource.Config{LockWait: patience})
	errStop := errors.New("stop")
	var mu sync.Mutex
	var want [3][rows]int
	var done sync.WaitGroup
	for seed := range uint64(workers) {
		done.Go(func() {
			random := rand.New(rand.NewPCG(seed, 0))
			for range each {
				var changes [3][rows]int
				err := s.client.TM().Run(t.Context(), tm.Options{Name: "transfer", Timeout: patience}, func(ctx context.Context) error {
					for range 3 {
						db := random.IntN(3)
						row := random.IntN(rows)
						n := 1 + random.IntN(9)
						if _, err := s.dbs[db].ExecContext(ctx, "UPDATE account SET n = n + ? WHERE id = ?", n, row); err != nil {
							return err
						}
						changes[db][row] += n
					}
					if random.IntN(4) == 0 {
						return errStop
					}
					return nil
				})
				if err != nil {
					assert.True(t, errors.Is(err, errStop) || errors.Is(err, rm.ErrLockConflict), "%v", err)
					continue
				}
				mu.Lock()
				for db := range changes {
					for row, n := range changes[db] {
						want[db][row] += n
					}
				}
				mu.Unlock()
			}
		})
	}
	done.Wait()
	require.Eventually(t, func() bool { // the last rollbacks may still be running
		var got [3][rows]int
		for db := range got {
			for row := range got[db] {
				if err := s.dbs[db].QueryRowContext(t.Context(), "SELECT n FROM account WHERE id = ?", row).Scan(&got[db][row]); err != nil {
					return false
				}
			}
		}
		return got == want
	}, patience, 10*time.Millisecond)
}
