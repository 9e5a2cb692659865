package poolwatch

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"time"
)

// The limit of SetMaxOpenConns counts handles, the entries of a sql.DB. A statement keeps its handle while it waits for
// rows, even if it has given up its physical connection. So the rows' holder would never get past database/sql.
//
// AT therefore applies the program's limit to physical connections, in its own pool. While statements wait for rows, this
// file raises the limit of the sql.DB by one for each handle that waits without a connection.

// handleLimit separates the limit that the program has set on a sql.DB from the limit that is in force.
//
// database/sql can only read and set its limit in two calls. So a change by the program is missed if it falls between them,
// or if it sets exactly the raised value.
type handleLimit struct {
	// db is nil unless AT enforces the limit.
	db atomic.Pointer[sql.DB]
	// raised is the limit that was set in place of the program's, or 0. It changes only under mu.
	raised atomic.Int64

	// mu is held during calls of database/sql, so code that database/sql calls under its own mutex must not take it.
	mu      sync.Mutex
	program int
	// waitCount and waitDuration are the pool's latest statistics, and queuedAt is when they were last seen to change.
	waitCount    int64
	waitDuration time.Duration
	queuedAt     time.Time
}

// read returns the pool's statistics, and updates h from them. The caller must hold mu.
func (h *handleLimit) read(db *sql.DB) sql.DBStats {
	stats := db.Stats()
	if raised := h.raised.Load(); raised == 0 || raised != int64(stats.MaxOpenConnections) {
		h.program = stats.MaxOpenConnections
		h.raised.Store(0)
	}
	if stats.WaitCount != h.waitCount || stats.WaitDuration != h.waitDuration {
		h.waitCount = stats.WaitCount
		h.waitDuration = stats.WaitDuration
		h.queuedAt = time.Now()
	}
	return stats
}

// raise makes room for waiting handles beyond the program's limit, if the pool is full. It reports whether it did.
func (h *handleLimit) raise(waiting int) bool {
	db := h.db.Load()
	if db == nil || waiting == 0 {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	stats := h.read(db)
	wanted := h.program + waiting
	if h.program == 0 || stats.InUse < stats.MaxOpenConnections || wanted <= stats.MaxOpenConnections {
		return false
	}
	h.raised.Store(int64(wanted))
	db.SetMaxOpenConns(wanted)
	go wakeCallers(db, wanted-stats.OpenConnections)
	return true
}

// wakeCallers gives n new handles to the callers that are queued in db. A higher limit alone does not wake them, but a handle
// that is opened and returned does.
func wakeCallers(db *sql.DB, n int) {
	for range n {
		ctx, cancel := context.WithTimeout(context.Background(), calmAfter)
		conn, err := db.Conn(ctx)
		cancel()
		if err != nil {
			return // New callers have taken the room, or db is closed.
		}
		_ = conn.Close()
	}
}

// restore puts the program's limit back in force. database/sql closes the surplus handles when they are returned.
func (h *handleLimit) restore() {
	db := h.db.Load()
	if db == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.read(db)
	if h.raised.Swap(0) != 0 {
		db.SetMaxOpenConns(h.program)
	}
}

// Manage records the application's pool, and lets w raise its limit. The caller must keep its physical connections within
// MaxOpenConns.
func (w *Watch) Manage(db *sql.DB) {
	w.DB.Store(db)
	w.handles.db.Store(db)
}

// MaxOpenConns returns the limit that the program has set on the pool of Manage, or 0.
func (w *Watch) MaxOpenConns() int {
	h := &w.handles
	db := h.db.Load()
	if db == nil {
		return 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.read(db)
	return h.program
}

// Limited reports whether the data source limits its physical connections, so that waiters should give them up.
func (w *Watch) Limited() bool { return w.MaxConns > 0 || w.MaxOpenConns() > 0 }

// Raised reports whether the pool's limit is above the program's at the moment. It calls nothing in database/sql.
func (w *Watch) Raised() bool { return w.handles.raised.Load() != 0 }

// CallersQueue reports whether callers have recently queued in database/sql. known is false without Manage.
func (w *Watch) CallersQueue() (queue, known bool) {
	h := &w.handles
	db := h.db.Load()
	if db == nil {
		return false, false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.read(db)
	return !h.queuedAt.IsZero() && time.Since(h.queuedAt) < busyMemory, true
}

// Queue records that a handle waits for a physical connection, until Dequeue.
func (w *Watch) Queue() {
	w.mu.Lock()
	w.queued++
	w.mu.Unlock()
	w.adjustLimit()
}

// Dequeue ends the wait that Queue has recorded.
func (w *Watch) Dequeue() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queued--
}

// adjustLimit raises the pool's limit while statements wait for rows, and restores it when none has for a while.
func (w *Watch) adjustLimit() {
	w.mu.Lock()
	rowsAwaited := len(w.waiters) > 0
	waiting := w.queued + w.gate.queued()
	for _, waiter := range w.waiters {
		if waiter.Parked {
			waiting++
		}
	}
	w.mu.Unlock()
	if rowsAwaited {
		if w.handles.raise(waiting) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.scheduleCheck() // The waiters may have left in the meantime, and a check must restore the limit.
		}
	} else if w.Raised() && !w.waitedWithin(calmAfter) {
		w.handles.restore()
	}
}
