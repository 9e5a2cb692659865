package sim

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/history"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/archive"
)

// newHistory returns the coordinator's history. The history only queues its records until the final checks open it,
// because its writer cannot be suspended during a leap.
func newHistory() *history.History {
	return history.New(history.Config{
		Archive: blocks{}, Node: "tc:8091", Nodes: func() []storage.Node { return nil },
		Keep: 100 * year, KeepFailed: 100 * year, MaxBytes: 1 << 30, Logger: slog.New(slog.DiscardHandler),
	})
}

// blocks implements archive.Store in memory.
type blocks map[int64]archive.Block

func (s blocks) Put(_ context.Context, b *archive.Block) error {
	s[b.ID] = *b
	return nil
}

func (s blocks) List(_ context.Context, r archive.Range) (found []archive.Block, _ error) {
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(s))) {
		if b := s[id]; id < r.Before && b.First <= r.Until && len(found) < r.Limit {
			b.Data = nil
			found = append(found, b)
		}
	}
	return found, nil
}

func (s blocks) Read(_ context.Context, id int64) ([]byte, error) { return s[id].Data, nil }

func (s blocks) Delete(_ context.Context, some []archive.Block) error {
	for _, b := range some {
		delete(s, b.ID)
	}
	return nil
}

func (s blocks) Spare(context.Context) (int64, error) { return archive.Unlimited, nil }
func (s blocks) Close() error                         { return nil }

// primeHistory uses a history once outside of any synctest bubble. All histories share one compressor, which creates a
// channel at its first use, and that channel must not belong to a bubble.
func primeHistory() {
	h := newHistory()
	now := time.Now().UnixMilli()
	h.Finished(&storage.State{XID: "tc:8091:1", Global: storage.Global{BeganAt: now}}, &storage.Batch{XID: "tc:8091:1", At: now, Finish: &storage.Tombstone{Outcome: protocol.StatusCommitted}})
	h.Open()
	defer h.Close()
	if found, err := h.Search(context.Background(), operator.HistoryFilter{XID: "tc:8091:1", Limit: 1}); len(found.Items) == 0 {
		panic(fmt.Sprint("the history does not find its record: ", err))
	}
}
