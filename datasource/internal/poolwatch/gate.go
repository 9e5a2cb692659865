package poolwatch

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
)

// firstReserve is how long the last connection is reserved when a pool fills up. It gives the transactions of a sudden burst
// the time to reach their rows, and so to show whether they wait.
const firstReserve = 200 * time.Millisecond

// gate limits the open local transactions of global transactions.
//
// After its first statement, a local transaction keeps its connection while it waits for rows. If such transactions had
// all connections, the rows' holder could not finish. So the gate reserves the last connection for the holders that they
// wait for, and for work that gives its connection up.
//
// A reserve ends by itself, because a holder that has locked its rows through another process is not recognized.
type gate struct {
	// limit is the number of connections, and open is the number of admitted transactions.
	limit, open int
	// reservedUntil is when the reserve ends.
	reservedUntil time.Time
	// fullAt is when a transaction last asked for the last connection.
	fullAt time.Time
	// holders and others are FIFO queues. Transactions that hold rows go first.
	holders, others []*ticket
}

// ticket is a transaction's place in a queue of the gate. admitted is closed when the transaction may begin.
type ticket struct {
	xid      string
	admitted chan struct{}
}

func (g *gate) queued() int { return len(g.holders) + len(g.others) }

// reserveFor makes the reserve last for at least d.
func (g *gate) reserveFor(d time.Duration) {
	if until := time.Now().Add(d); until.After(g.reservedUntil) {
		g.reservedUntil = until
	}
}

// hasRoom reports whether any transaction may begin. A request for the last connection starts the first reserve.
func (g *gate) hasRoom() bool {
	if g.open < g.limit-1 {
		return true
	}
	now := time.Now()
	if now.Sub(g.fullAt) > busyMemory {
		g.reserveFor(firstReserve)
	}
	g.fullAt = now
	return g.open < g.limit && now.After(g.reservedUntil)
}

// Gated reports whether a local transaction of xid must call BeginLocal in a pool of limit connections. A single connection
// cannot be reserved.
func Gated(xid string, limit int) bool { return xid != "" && limit > 1 }

// BeginLocal admits a local transaction of xid, which must call EndLocal when it ends or gives up its connection.
//
// If the transaction has to wait, BeginLocal first calls release, which reports whether the caller is now without a connection.
// A caller that keeps its connection is admitted at once.
func (w *Watch) BeginLocal(ctx context.Context, xid string, limit int, release func() bool) error {
	g := &w.gate
	w.mu.Lock()
	g.limit = limit
	if g.queued() == 0 && g.hasRoom() {
		g.open++
		w.mu.Unlock()
		return nil
	}
	w.mu.Unlock()

	released := release()
	w.mu.Lock()
	if !released {
		g.open++
		w.mu.Unlock()
		return nil
	}
	t := &ticket{xid: xid, admitted: make(chan struct{})}
	queue := &g.others
	if w.holders.has(xid) {
		queue = &g.holders
	}
	*queue = append(*queue, t)
	w.admitLocal()
	w.scheduleCheck()
	w.mu.Unlock()
	w.adjustLimit()

	select {
	case <-t.admitted:
		return nil
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.Index(*queue, t); i >= 0 {
		*queue = slices.Delete(*queue, i, i+1)
	} else { // It was admitted in the meantime.
		g.open--
		w.admitLocal()
	}
	return fmt.Errorf("wait for one of the pool's %d connections: %w", limit, ctx.Err())
}

// EndLocal gives back the place that BeginLocal has granted.
func (w *Watch) EndLocal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gate.open--
	w.admitLocal()
}

// admitLocal admits the queued transactions that may begin. The caller must hold mu.
func (w *Watch) admitLocal() {
	g := &w.gate
	if g.queued() == 0 {
		return
	}
	admit := func(t *ticket) {
		g.open++
		close(t.admitted)
	}
	if awaited := w.rowsAwaitedInPlace(); len(awaited) > 0 {
		g.holders = slices.DeleteFunc(g.holders, func(t *ticket) bool {
			blocks := locksAny(w.holders.keys.Get(t.xid), func(row lockkey.Row) bool { return awaited[row] })
			if blocks {
				admit(t)
			}
			return blocks
		})
	}
	for _, queue := range []*[]*ticket{&g.holders, &g.others} {
		for len(*queue) > 0 && g.hasRoom() {
			admit((*queue)[0])
			*queue = (*queue)[1:]
		}
	}
}

// rowsAwaitedInPlace returns the rows for which statements wait while they keep their connections. The caller must hold mu.
func (w *Watch) rowsAwaitedInPlace() map[lockkey.Row]bool {
	awaited := map[lockkey.Row]bool{}
	for _, waiter := range w.waiters {
		if !waiter.Parked {
			maps.Copy(awaited, lockkey.Exclusive(waiter.Keys).Members())
		}
	}
	return awaited
}
