package memory

import (
	"bytes"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// beginWithData returns a batch that begins a transaction of application, with one branch that has dataBytes bytes of
// data.
func beginWithData(application string, id int64, dataBytes int) *storage.Batch {
	b := begin(id, 1, 0)
	b.Global.ApplicationID = application
	b.Add = []storage.Branch{{ID: id + 1, ApplicationData: strings.Repeat("x", dataBytes)}}
	return b
}

// storeWithReserve returns a store and its Reserve. The memory limit is 100 MiB, and *live is the size of the live
// heap.
func storeWithReserve(live *uint64, log *bytes.Buffer) (*Store, *Reserve) {
	s := New()
	r := NewReserve(s, slog.New(slog.NewTextHandler(log, nil)))
	r.live = func() uint64 { return *live }
	r.limit = func() int64 { return 100 << 20 }
	r.nextMeasurement.Store(time.Now().UnixNano() + int64(measureInterval)) // No time passes under synctest, so only the test triggers measurements.
	return s, r
}

// The fuller the memory, the smaller the share that an application may hold and still begin new work. So the largest
// application is refused first.
func TestTheLargestHolderIsRefusedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		live := uint64(0)
		s, r := storeWithReserve(&live, &log)
		offer := func(application string, id int64, data int) error {
			b := beginWithData(application, id, data)
			if err := r.Refuse(b); err != nil {
				return err
			}
			return s.Apply(t.Context(), b)
		}
		require.NoError(t, offer("large", 10, 8<<20))
		require.NoError(t, offer("middle", 20, 1<<20))
		require.NoError(t, offer("small", 30, 1000))

		live = 64 << 20
		r.measure()
		require.NoError(t, offer("large", 40, 1000))
		live = 67 << 20 // an application may now hold 80 % of the memory of all open transactions
		r.measure()
		err := offer("large", 50, 1000)
		require.ErrorIs(t, err, storage.ErrFull)
		require.ErrorContains(t, err, `8 MiB of it for the application "large": let its transactions end`)
		more := &storage.Batch{XID: testXID(10), Revision: 1, Add: []storage.Branch{{ID: 12}}}
		require.ErrorIs(t, r.Refuse(more), storage.ErrFull, "a branch counts for who began the transaction")
		require.NoError(t, offer("middle", 60, 1000))
		live = 74 << 20 // the allowed share is now 10 %
		r.measure()
		require.ErrorIs(t, offer("middle", 70, 1000), storage.ErrFull)
		require.NoError(t, offer("small", 80, 1000))
		require.NoError(t, offer("new", 90, 1000))
		live = 75 << 20
		r.measure()
		require.ErrorIs(t, offer("small", 100, 0), storage.ErrFull)

		live = 50 << 20
		r.measure()
		require.NoError(t, offer("large", 110, 1000))
		assert.Equal(t, 1, strings.Count(log.String(), "nearly full"))
		assert.Contains(t, log.String(), "application=large")
		assert.Equal(t, 1, strings.Count(log.String(), "memory is free again"))
	})
}

// A fast application can fill a lot of memory before the next garbage collection reveals it.
func TestMemoryFilledSinceTheLastCollectionCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live := uint64(60 << 20)
		s, r := storeWithReserve(&live, new(bytes.Buffer))
		r.measure()
		require.NoError(t, s.Apply(t.Context(), beginWithData("large", 10, 10<<20)))
		require.NoError(t, r.Refuse(beginWithData("large", 20, 0)))
		r.measure()
		require.ErrorIs(t, r.Refuse(beginWithData("large", 20, 0)), storage.ErrFull)
		live = 62 << 20 // a collection shows that much of the estimated growth was garbage
		r.measure()
		require.NoError(t, r.Refuse(beginWithData("large", 20, 0)))
		require.NoError(t, s.Apply(t.Context(), finish(10, 1, 5)))
		require.Zero(t, s.usage.totalBytes)
		require.Empty(t, s.usage.byApplication)
	})
}

func TestHoldingsAreWhatTheHeapGrowsBy(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, rows := range []int{1, 100} {
		s := New()
		before := heap()
		for id := int64(1); id <= 40_000/int64(rows+3); id++ {
			keys := make([]string, rows)
			for i := range keys {
				keys[i] = fmt.Sprintf("%d-%d", id, i)
			}
			for _, b := range []*storage.Batch{begin(10*id, 1, 9), register(10*id, 1, 10*id+1, "orders:"+strings.Join(keys, ","))} {
				decoded, err := storage.DecodeBatch(storage.AppendBatch(nil, b)) // like a batch that is read from the log
				require.NoError(t, err)
				require.NoError(t, s.Apply(t.Context(), decoded))
			}
		}
		grown := heap() - before
		t.Logf("%d rows: %d bytes are counted as %d", rows, grown, s.usage.totalBytes)
		assert.InDelta(t, 1, float64(s.usage.totalBytes)/float64(grown), 0.3)
		runtime.KeepAlive(s)
	}
}

func TestMemoryIsMeasuredWhenTheClockWasSetBack(t *testing.T) {
	live := uint64(0)
	_, r := storeWithReserve(&live, new(bytes.Buffer))
	r.nextMeasurement.Store(0)
	require.NoError(t, r.Refuse(beginWithData("a", 10, 1)))
	live = 99 << 20
	synctest.Test(t, func(t *testing.T) { // synctest sets the clock to the year 2000
		require.ErrorIs(t, r.Refuse(beginWithData("a", 10, 1)), storage.ErrFull)
	})
}

func TestRefusalsEndSoonAfterAPeak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live := uint64(73 << 20)
		collections := 0
		_, r := storeWithReserve(&live, new(bytes.Buffer))
		r.collect = func() { live, collections = 10<<20, collections+1 }
		r.measure()
		require.ErrorIs(t, r.Refuse(beginWithData("order", 10, 0)), storage.ErrFull)
		go r.Watch(t.Context().Done())
		time.Sleep(time.Second)
		synctest.Wait()
		require.NoError(t, r.Refuse(beginWithData("order", 10, 0)))
		time.Sleep(time.Minute)
		require.Equal(t, 1, collections, "none while there is enough memory")
	})
}
