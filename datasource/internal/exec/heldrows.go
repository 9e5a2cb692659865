package exec

import (
	"context"
	"crypto/rand"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// heldPerGeneration bounds the memory of heldRows.
const heldPerGeneration = 20_000

// heldRows remembers exclusive locks of recent global transactions. Their ends may be seen by other processes only, so
// entries age out instead. A forgotten one costs a branch, and a stale one is of a transaction that can change nothing.
type heldRows struct {
	mu         sync.Mutex
	young, old map[heldRow]bool
}

type heldRow struct{ xid, table, key string }

func (h *heldRows) add(xid, keys string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.young == nil || len(h.young) > heldPerGeneration {
		h.young, h.old = map[heldRow]bool{}, h.young
	}
	for part := range tablesOf(keys) {
		table, list, _ := strings.Cut(part, ":")
		for key := range strings.SplitSeq(list, ",") {
			h.young[heldRow{xid, table, key}] = true
		}
	}
}

// missing returns those of the keys that the transaction is not known to hold.
func (h *heldRows) missing(xid, keys string) lockKey {
	h.mu.Lock()
	defer h.mu.Unlock()
	var parts []string
	for part := range tablesOf(keys) {
		var rest []string
		table, list, _ := strings.Cut(part, ":")
		for key := range strings.SplitSeq(list, ",") {
			if row := (heldRow{xid, table, key}); !h.young[row] && !h.old[row] {
				rest = append(rest, key)
			}
		}
		if rest != nil {
			parts = append(parts, table+":"+strings.Join(rest, ","))
		}
	}
	return lockKey{text: strings.Join(parts, ";")}
}

// hold locks rows until the global transaction ends. They get a branch without an undo record, since the local
// transaction need not become one. Its request key is not the holder's, whose other reservations must last.
func (l *locker) hold(ctx context.Context, keys lockKey) error {
	if keys.text == "" {
		return nil
	}
	r := rm.Registration{
		XID: l.tx.scope.XID, Type: protocol.TypeAT, ResourceID: l.source.ResourceID,
		LockKey: keys.text, ApplicationData: ext.LocksOnlyData, RequestKey: rand.Text(), HoldsLocks: !l.tx.implicit,
	}
	err := l.holding(ctx, r.XID, keys, func(wait time.Duration) error {
		r.Wait = wait
		_, err := l.source.Coordinator.RegisterBranch(ctx, r)
		return err
	})
	if err == nil {
		l.source.Watch.Hold(r.XID, keys.text)
		l.source.held.add(r.XID, keys.text)
	}
	return err
}
