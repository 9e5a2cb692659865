package api

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// BenchmarkMillion runs each query while a million transactions with two branches are open, and new transactions begin
// continuously. It reports the median and the maximum latency. On a busy machine, the maximum includes the machine's
// own pauses.
func BenchmarkMillion(b *testing.B) {
	w := newWorld(b)
	begin := func(id int64) {
		g := storage.Global{ID: id, Status: protocol.StatusBegin, ApplicationID: "shop", Name: "buy", BeganAt: 1, TimeoutMillis: 60_000, DueAt: id}
		batch := &storage.Batch{XID: xid.New(node, id), Global: &g}
		for i := range int64(2) {
			batch.Add = append(batch.Add, storage.Branch{ID: id + 1 + i, ResourceID: "db", LockKey: fmt.Sprint("stock:", id+i), Locked: true})
		}
		if err := w.store.Apply(b.Context(), batch); err != nil {
			b.Error(err)
		}
	}
	id := int64(1)
	for ; id < 3_000_000; id += 3 {
		begin(id)
	}
	stop := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for ; ; id += 3 {
			select {
			case <-stop:
				return
			default:
				begin(id)
			}
		}
	}()
	questions := []string{
		"overview", "transactions", "transactions?name=other", "transactions?stuck=true", "transactions?cursor=1500000&limit=500",
		"transactions/" + xid.New(node, 1_500_001), "locks", "locks?table=other", "locks?table=stock&key=77",
	}
	took := make([][]time.Duration, len(questions))
	for b.Loop() {
		for i, path := range questions {
			began := time.Now()
			status, answer := w.do(http.MethodGet, Prefix+path, "")
			require.Equal(b, http.StatusOK, status, answer)
			took[i] = append(took[i], time.Since(began))
		}
	}
	close(stop)
	<-stopped
	for i, path := range questions {
		slices.Sort(took[i])
		b.Logf("%8.1f ms  %8.1f ms  %s", took[i][len(took[i])/2].Seconds()*1e3, took[i][len(took[i])-1].Seconds()*1e3, path)
	}
}
