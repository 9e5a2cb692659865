// Package history stores finished transactions with their timelines, and searches them for the console and the
// operators' API.
//
// Recording a transaction only appends to a bounded queue, so the history never delays or fails a transaction. A
// background goroutine writes the queue to an archive.Store in compressed blocks. If records are lost, searches report
// that period as a gap.
//
// A record summarizes one transaction: its XID, name, times and outcome. A timeline
// lists its events. The events are collected in memory as a trace, and stored as one
// or more fragments. A fragment is "loose" if it is stored apart from its record.
// Each block has one class: committed transactions, failed transactions, or loose
// fragments.
//
// Start with [History.Finished] and [History.Search]. DESIGN.md has the details.
package history

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/archive"
)

// Config specifies where a History is stored, and how much of it is retained.
type Config struct {
	Archive archive.Store
	// Node is this server's address, and Nodes lists the live servers. Both are set only if several servers share the
	// Archive. Otherwise the History follows the log of an embedded store, as its replica.Observer.
	Node  string
	Nodes func() []storage.Node
	// Keep is the retention of committed transactions. KeepFailed is the retention of all others, which are kept at
	// least as long as Keep.
	Keep, KeepFailed time.Duration
	// MaxBytes is the size limit of the archive.
	MaxBytes int64
	Logger   *slog.Logger
}

const (
	flushEvery = time.Second
	// flushTimeout is the timeout of one flush. openCloseTimeout is how long Open and Close wait for the archive.
	flushTimeout     = 10 * time.Second
	openCloseTimeout = 3 * time.Second
	// maxQueue limits the size of the unwritten records, in bytes. The limit is 1/queueShare of the process's memory
	// limit if that is less.
	maxQueue   = 16 << 20
	queueShare = 64
)

// Stats holds the statistics of a History since it was opened.
type Stats struct {
	// Written counts the transactions that were stored. Dropped counts those that were lost because the queue was full.
	Written, Dropped int64
	// Bytes is the approximate size of the archive.
	Bytes int64
	// Err is the error of the latest flush, or nil if it succeeded.
	Err error
}

// History records finished transactions in an archive, and searches them. It is safe for concurrent use.
type History struct {
	cfg      Config
	maxQueue int

	unverifiedCalls callLimit
	// wake makes the background goroutine flush before its next tick.
	wake    chan struct{}
	stop    func()
	stopped chan struct{}

	// archiveLock is a lock that guards the archive and the writer. It is a channel so that the wait for it can be canceled.
	// See withArchive.
	archiveLock chan struct{}
	writer      writer

	// mu guards the fields below. It is never held during I/O.
	mu sync.Mutex
	// queue holds the unwritten chunks of each class. A chunk is the content of a
	// block before compression.
	queue   [classLoose + 1][]*chunk
	queued  int // bytes in queue, plus those being written
	stats   Stats
	gaps    []operator.Gap    // not yet passed to the writer
	seen    position          // latest log index and end time observed
	resumed position          // how far an earlier process had recorded the log
	traces  map[string]*trace // by XID
	// cleanCount counts the clean commits, those without any failure, that ended in
	// the Unix second cleanSecond. Only a limited number of them get a timeline. See
	// shouldKeepTimeline.
	cleanSecond, cleanCount int64
}

// position is a place in the stream of finished transactions.
type position struct {
	// Index is the index of a log entry, or 0 if the store has no log.
	Index uint64 `json:"index,omitempty"`
	// Time is an end time, in Unix milliseconds.
	Time int64 `json:"time"`
}

// New returns a History that writes nothing until Open is called.
func New(cfg Config) *History {
	memoryLimit := debug.SetMemoryLimit(-1) // A negative value only reads the limit.
	h := &History{
		cfg:         cfg,
		maxQueue:    int(min(maxQueue, memoryLimit/queueShare)),
		traces:      map[string]*trace{},
		wake:        make(chan struct{}, 1),
		stopped:     make(chan struct{}),
		archiveLock: make(chan struct{}, 1),
	}
	h.writer = writer{h: h, opened: time.Now().UnixMilli()}
	return h
}

// Open starts the background writer, and waits briefly for its first flush. Errors of the archive are logged, and the
// writer retries.
func (h *History) Open() {
	ctx, stop := context.WithCancel(context.Background())
	h.stop = stop
	loaded := make(chan struct{})
	go func() {
		defer close(h.stopped)
		h.flush(false /* final */)
		close(loaded)
		ticks := time.NewTicker(flushEvery)
		defer ticks.Stop()
		for final := false; !final; {
			select {
			case <-ticks.C:
			case <-h.wake:
			case <-ctx.Done():
				final = true
			}
			h.flush(final)
		}
	}()
	awaitBriefly(loaded)
}

// Close writes the queued records and closes the archive. If that takes more than a few seconds, it returns without
// waiting further.
func (h *History) Close() {
	h.stop()
	awaitBriefly(h.stopped)
}

func awaitBriefly(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(openCloseTimeout):
	}
}

// Finished queues the record of the transaction that b, one atomic write to the
// store, has ended. before is the transaction's state before b. Finished does not
// block. If the queue is full, it drops the record and notes a gap.
func (h *History) Finished(before *storage.State, b *storage.Batch) {
	r := recordOf(before, b)
	if r.began == 0 { // This is only an outcome that was copied from another store.
		return
	}
	h.recordActions(b.Notes)
	h.recordRetry(before, b)
	class := r.class()
	limit := h.maxQueue
	if class == classCommitted {
		limit -= limit / 4 // Reserve a quarter of the queue for failed transactions.
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.takeTrace(before, b)
	defer t.release()
	// Skip records that the replay of the log repeats after a restart.
	if h.seen.Index < h.resumed.Index && r.ended <= h.resumed.Time {
		return
	}
	h.seen.Time = max(h.seen.Time, r.ended)
	if h.queued >= limit {
		h.stats.Dropped++
		h.gaps = addGap(h.gaps, newGap(r.ended, r.ended, operator.GapUnwritten))
		return
	}
	c := h.chunkFor(class, r.ended)
	if h.shouldKeepTimeline(t, r.ended) {
		t.observe(before, b)
		h.appendTo(c, new(t.encode(r.xid)))
	}
	h.appendTo(c, &r)
	c.noteAppended(1, r.ended, r.ended)
}

// appendTo encodes a record into a chunk of the queue. The caller must hold h.mu.
func (h *History) appendTo(c *chunk, r *record) {
	size := len(c.raw)
	c.raw = r.appendTo(c.raw)
	h.queued += len(c.raw) - size
}

// InDoubt implements coordinator.Recorder. It is called when it is unknown whether
// the store has applied b. It notes a gap, because b may have ended a transaction
// that gets no record.
func (h *History) InDoubt(b *storage.Batch) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.gaps = addGap(h.gaps, newGap(b.At, b.At, operator.GapUnwritten))
}

// chunkFor returns the queued chunk to which the next record of a class is appended, and starts a new chunk if
// necessary. In that case it wakes the writer if the queue is filling. The caller must hold h.mu.
func (h *History) chunkFor(class int, ended int64) *chunk {
	queue := h.queue[class]
	var previous *chunk
	if len(queue) > 0 {
		previous = queue[len(queue)-1]
		if previous.accepts(ended, ended) {
			return previous
		}
	}
	next := &chunk{class: class}
	if previous != nil {
		next.raw = make([]byte, 0, len(previous.raw)+maxTextLength)
	}
	h.queue[class] = append(queue, next)
	if h.queued >= h.maxQueue/16 && h.stats.Err == nil {
		select {
		case h.wake <- struct{}{}:
		default:
		}
	}
	return next
}

// Applied implements replica.Observer. The embedded store calls it with the index of
// each log entry that it has applied.
func (h *History) Applied(index uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seen.Index = index
}

// Restored implements replica.Observer. The embedded store calls it when it has
// loaded a snapshot of the log up to index. If the snapshot replaces log entries
// that were never recorded here, Restored notes a gap.
func (h *History) Restored(index uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if index > max(h.seen.Index, h.resumed.Index) {
		h.gaps = addGap(h.gaps, h.unseen())
	}
	h.seen.Index = index
}

// Unseen returns the period from the last record until now. The caller should treat it as a gap if this node may not
// have been following its cluster's log.
func (h *History) Unseen() operator.Gap {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.unseen()
}

func (h *History) unseen() operator.Gap {
	lastRecord := max(h.seen.Time, h.resumed.Time)
	from := cmp.Or(lastRecord, h.writer.opened-1) // Without any record, start just before the history was opened.
	return newGap(from, time.Now().UnixMilli(), operator.GapStopped)
}

// Stats returns the current statistics.
func (h *History) Stats() Stats {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stats
}

// withArchive calls f with exclusive access to the archive and the writer. It converts a panic in f to an error,
// because damaged history data must not crash the server.
func (h *History) withArchive(ctx context.Context, f func() error) (err error) {
	select {
	case h.archiveLock <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
		<-h.archiveLock
	}()
	// SQLite uses unsafe pointers, so make memory faults recoverable too. The inner
	// call runs now, and the deferred call restores the previous setting.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	if h.writer.closed {
		return storage.ErrClosed
	}
	return f()
}

// flush runs one round of the writer and updates the statistics. It logs when writing starts to fail, and when it
// recovers. final is true for the last flush, which also closes the archive.
func (h *History) flush(final bool) {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	var bytes int64
	err := h.withArchive(ctx, func() error {
		defer func() { bytes = h.writer.usedBytes }()
		h.spillTraces(final) // Do this while holding archiveLock, so that no search misses the traces that are being moved.
		return h.writer.flush(ctx, final)
	})
	h.mu.Lock()
	previousErr := h.stats.Err
	h.stats.Err = err
	h.stats.Bytes = bytes
	h.mu.Unlock()
	switch {
	case err != nil && previousErr == nil:
		h.cfg.Logger.Warn("the history of finished transactions cannot be written; transactions are not affected", "error", err)
	case err == nil && previousErr != nil:
		h.cfg.Logger.Info("the history of finished transactions is written again")
	}
}
