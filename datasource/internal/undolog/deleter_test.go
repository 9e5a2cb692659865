package undolog

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// blockingDatabase is a fake database whose statements block until the test sends their result.
type blockingDatabase struct {
	results chan error
	batches []int
}

func (g *blockingDatabase) delete(_ context.Context, keys []*deletion) error {
	g.batches = append(g.batches, len(keys))
	return <-g.results
}

// Records accumulate while one statement runs, and the next statement deletes up to maxBatch of them. Each caller gets
// the result of the statement that covered its own record.
func TestDeleterWorksInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &blockingDatabase{results: make(chan error)}
		d := newDeleter(g.delete)
		var callers sync.WaitGroup
		errs := make([]error, 2500)
		for i := range errs {
			callers.Go(func() { errs[i] = d.remove(t.Context(), &deletion{key: Key{XID: "x", BranchID: int64(i)}}) })
			if i == 0 {
				synctest.Wait() // wait until the first record's statement is running
			}
		}
		synctest.Wait()
		down := errors.New("down")
		g.results <- nil
		synctest.Wait()
		g.results <- down
		synctest.Wait()
		g.results <- nil
		synctest.Wait()
		g.results <- nil
		callers.Wait()
		d.close()
		assert.Equal(t, []int{1, 1000, 1000, 499}, g.batches)
		failed := 0
		for _, err := range errs {
			if err != nil {
				require.ErrorIs(t, err, down)
				failed++
			}
		}
		assert.Equal(t, 1000, failed)
	})
}

// If a caller cancels its request, or the data source is closed, the caller must get an error. A success would wrongly
// confirm that the record has been deleted.
func TestDeleterNeverAnswersEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &blockingDatabase{results: make(chan error)}
		d := newDeleter(g.delete)
		ctx, cancel := context.WithCancel(t.Context())
		var impatient, faithful error
		var callers sync.WaitGroup
		callers.Go(func() { impatient = d.remove(ctx, &deletion{key: Key{XID: "x", BranchID: 1}}) })
		synctest.Wait()
		callers.Go(func() { faithful = d.remove(t.Context(), &deletion{key: Key{XID: "x", BranchID: 2}}) })
		synctest.Wait()
		cancel()
		synctest.Wait()
		require.ErrorIs(t, impatient, context.Canceled)

		callers.Go(d.close)
		synctest.Wait()
		require.ErrorIs(t, faithful, ErrClosed)
		close(g.results) // end the running statement
		callers.Wait()
	})
}

// Concurrent requests share DELETE statements. If the coordinator sends its requests one at a time, lingering must
// hardly slow it down.
func TestDeleterLingersOnlyUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records, latency = 600, 1500 * time.Microsecond
		statements := 0
		d := newDeleter(func(context.Context, []*deletion) error {
			statements++
			<-time.After(latency)
			return nil
		})
		defer d.close()
		<-time.After(lingerBackoff)
		for _, load := range []struct {
			every time.Duration
			batch int
		}{{time.Millisecond, 30}, {50 * time.Millisecond, 3}} {
			var callers sync.WaitGroup
			statements = 0
			for range records {
				callers.Go(func() { assert.NoError(t, d.remove(t.Context(), &deletion{key: Key{}})) })
				<-time.After(load.every)
			}
			callers.Wait()
			assert.Less(t, statements, records/load.batch)
		}

		start := time.Now()
		for range records {
			require.NoError(t, d.remove(t.Context(), &deletion{key: Key{}}))
		}
		assert.LessOrEqual(t, time.Since(start), records*latency*21/20+maxLinger)
	})
}
