package history

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/storage/archive"
)

// This file writes the history of finished transactions. Their records are queued in
// memory in chunks, and each chunk becomes one compressed block in the archive.
// Chunks and blocks have one of three classes: committed transactions, failed
// transactions, and "loose" pieces of timelines, which are stored apart from their
// records.
//
// After the blocks, the writer saves this node's checkpoint. It says how far the
// node has written, and lists the gaps, the periods for which records may be
// missing.

const (
	// maxParts is the number of small blocks at which they are merged, even if they do not fill a block.
	maxParts = 256
	// mergeGrace is how long small blocks are kept after a merge, because a running search may have listed them.
	mergeGrace = 2 * searchTimeout
)

// writer moves the queued records into the archive, and maintains the archive. It may be used only while holding
// History.archiveLock.
type writer struct {
	h *History
	// opened is when the History was created, in Unix milliseconds. It never changes, and may be read without the lock.
	opened int64
	closed bool
	// checkpoint is this node's checkpoint, or nil until it has been loaded. saved is the encoding that was last written to
	// the archive.
	checkpoint *checkpoint
	saved      []byte
	tails      [classLoose + 1]tail
	// merged lists the small blocks that a merged block has replaced and that await deletion, oldest first.
	merged []replacedBlocks
	// usedBytes is the estimated size of the archive. usedAtPrune is its size after the last pruning, at the time prunedAt.
	usedBytes, usedAtPrune int64
	prunedAt               time.Time
}

// tail keeps a copy of the records in the latest small blocks (parts) of one class, so that these can be merged into
// one block. Without merging, a quiet server would have one block per record.
type tail struct {
	chunk
	parts []archive.Block
}

// replacedBlocks is a set of small blocks that were merged at the given time.
type replacedBlocks struct {
	parts []archive.Block
	at    time.Time
}

// flush prunes the archive if necessary, writes the queue, and then saves the checkpoint. If final is true, it also
// closes the archive.
func (w *writer) flush(ctx context.Context, final bool) (err error) {
	if final {
		defer func() {
			err = errors.Join(err, w.h.cfg.Archive.Close())
			w.closed = true
		}()
	}
	// Load the checkpoints at the first flush, and again after a flush has failed.
	if w.checkpoint == nil || w.h.Stats().Err != nil {
		if _, err := w.loadCheckpoints(ctx); err != nil {
			return err
		}
	}
	for len(w.merged) > 0 && (final || time.Since(w.merged[0].at) > mergeGrace) {
		if err := w.delete(ctx, w.merged[0].parts); err != nil {
			return err
		}
		w.merged = w.merged[1:]
	}
	if err := w.enforceBounds(ctx); err != nil {
		return err
	}
	if err := w.writeQueue(ctx); err != nil {
		return err
	}
	w.checkpoint.Running = !final && w.h.cfg.Nodes != nil // Only a node of a shared store can lose records in a crash.
	return w.saveCheckpoint(ctx)
}

// writeQueue writes the queued chunks to the archive. After an error, the unwritten chunks stay in the queue.
func (w *writer) writeQueue(ctx context.Context) (err error) {
	h := w.h
	h.mu.Lock()
	queue := h.queue
	reached := position{max(h.seen.Index, h.resumed.Index), max(h.seen.Time, w.checkpoint.Reached.Time)}
	for _, g := range h.gaps {
		w.checkpoint.Gaps = addGap(w.checkpoint.Gaps, g)
	}
	h.queue = [classLoose + 1][]*chunk{}
	h.gaps = nil
	// An idle node of a shared store still advances its position, which renews its checkpoint.
	now := time.Now().UnixMilli()
	if h.cfg.Nodes != nil && now-reached.Time >= heartbeatMillis {
		reached.Time = now
	}
	h.mu.Unlock()

	var bytes int
	var count int64
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.queued -= bytes
		h.stats.Written += count
		// Put the unwritten chunks back in front of the chunks that were queued in the meantime.
		for class := range queue {
			h.queue[class] = slices.Concat(queue[class], h.queue[class])
		}
	}()
	for _, class := range []int{classLoose, classFailed, classCommitted} {
		for len(queue[class]) > 0 {
			c := queue[class][0]
			if err := w.write(ctx, c); err != nil {
				return err
			}
			bytes += len(c.raw)
			if class != classLoose {
				count += c.count
			}
			queue[class] = queue[class][1:]
		}
	}
	w.checkpoint.Reached = reached
	return nil
}

// write stores c as a block, and adds it to its class's tail if it is small. If the
// tail is full, write first merges it into one block. The small blocks are deleted
// later, so their records are stored twice for a while. That is harmless, because
// searches drop duplicates.
func (w *writer) write(ctx context.Context, c *chunk) error {
	t := &w.tails[c.class]
	if len(t.parts) >= maxParts || !t.accepts(c.first, c.last) {
		if len(t.parts) > 1 {
			if _, err := w.put(ctx, &t.chunk); err != nil {
				return err
			}
			w.merged = append(w.merged, replacedBlocks{t.parts, time.Now()})
		}
		*t = tail{}
	}
	b, err := w.put(ctx, c)
	if err != nil {
		return err
	}
	if len(c.raw) < blockBytes/2 {
		t.class = c.class
		t.raw = append(t.raw, c.raw...)
		t.parts = append(t.parts, b)
		t.noteAppended(c.count, c.first, c.last)
	}
	return nil
}

// put stores a chunk as a block, and returns that block without its filter and data.
func (w *writer) put(ctx context.Context, c *chunk) (archive.Block, error) {
	b := c.toBlock()
	err := w.h.cfg.Archive.Put(ctx, &b)
	if err == nil {
		w.usedBytes += b.Bytes
	}
	b.Filter = nil
	b.Data = nil
	return b, err
}

// delete removes blocks in small batches, so that it never keeps the database busy for long.
func (w *writer) delete(ctx context.Context, blocks []archive.Block) error {
	const batchSize = 32
	for batch := range slices.Chunk(blocks, batchSize) {
		if err := w.h.cfg.Archive.Delete(ctx, batch); err != nil {
			return err
		}
		for i := range batch {
			w.usedBytes -= batch[i].Bytes
		}
	}
	return nil
}
