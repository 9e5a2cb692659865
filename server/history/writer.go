package history

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/storage/archive"
)

const (
	// maxParts is how many small blocks are merged into one at the latest.
	maxParts = 256
	// mergeGrace is how long merged blocks stay for the searches that have listed them.
	mergeGrace = 2 * searchTimeout
)

// writer moves the queue into the archive.
type writer struct {
	h      *History
	opened int64
	closed bool
	// own is this node's checkpoint, nil until it has been loaded; saved is its encoding in the archive.
	own   *checkpoint
	saved []byte
	tails [loose + 1]tail
	// merged are the small blocks that a large one has replaced, the oldest first.
	merged []replaced
	// used is the size of the archive; usedAtPrune what it was after the last pruning, at prunedAt.
	used, usedAtPrune int64
	prunedAt          time.Time
}

// tail has the records of the latest small blocks. Without merging, a quiet server would have a block per record.
type tail struct {
	chunk
	parts []archive.Block
}

type replaced struct {
	parts []archive.Block
	at    time.Time
}

// flush writes the queue and then the checkpoint, and keeps the archive within its bounds.
func (w *writer) flush(ctx context.Context, last bool) (err error) {
	if last {
		defer func() { w.closed, err = true, errors.Join(err, w.h.cfg.Archive.Close()) }()
	}
	if w.own == nil || w.h.Stats().Err != nil {
		if _, err := w.loadCheckpoints(ctx); err != nil {
			return err
		}
	}
	for len(w.merged) > 0 && (last || time.Since(w.merged[0].at) > mergeGrace) {
		if err := w.delete(ctx, w.merged[0].parts); err != nil {
			return err
		}
		w.merged = w.merged[1:]
	}
	if err := w.enforceBounds(ctx); err != nil {
		return err
	}
	if err := w.drain(ctx); err != nil {
		return err
	}
	w.own.Running = !last && w.h.cfg.Nodes != nil
	return w.saveCheckpoint(ctx)
}

// drain writes the queue. What it cannot write stays queued.
func (w *writer) drain(ctx context.Context) (err error) {
	h := w.h
	h.mu.Lock()
	queue, reached := h.queue, position{max(h.seen.Index, h.resumed.Index), max(h.seen.Time, w.own.Reached.Time)}
	for _, g := range h.gaps {
		w.own.Gaps = addGap(w.own.Gaps, g)
	}
	h.queue, h.gaps = [loose + 1][]*chunk{}, nil
	if now := time.Now().UnixMilli(); h.cfg.Nodes != nil && now-reached.Time >= heartbeat {
		reached.Time = now
	}
	h.mu.Unlock()
	var bytes int
	var count int64
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.queued, h.stats.Written = h.queued-bytes, h.stats.Written+count
		for class := range queue {
			h.queue[class] = slices.Concat(queue[class], h.queue[class])
		}
	}()
	for _, class := range []int{loose, failed, committed} {
		for ; len(queue[class]) > 0; queue[class] = queue[class][1:] {
			c := queue[class][0]
			if err := w.write(ctx, c); err != nil {
				return err
			}
			if bytes += len(c.raw); class != loose {
				count += c.count
			}
		}
	}
	w.own.Reached = reached
	return nil
}

func (w *writer) write(ctx context.Context, c *chunk) error {
	t := &w.tails[c.class]
	if len(t.parts) >= maxParts || !t.accepts(c.first, c.last) {
		if len(t.parts) > 1 {
			if _, err := w.put(ctx, &t.chunk); err != nil {
				return err
			}
			w.merged = append(w.merged, replaced{t.parts, time.Now()})
		}
		*t = tail{}
	}
	b, err := w.put(ctx, c)
	if err == nil && len(c.raw) < blockBytes/2 {
		t.class, t.raw, t.parts = c.class, append(t.raw, c.raw...), append(t.parts, b)
		t.added(c.count, c.first, c.last)
	}
	return err
}

// put stores a chunk, and returns its block without the content.
func (w *writer) put(ctx context.Context, c *chunk) (archive.Block, error) {
	b := c.block()
	err := w.h.cfg.Archive.Put(ctx, &b)
	if err == nil {
		w.used += b.Bytes
	}
	b.Filter, b.Data = nil, nil
	return b, err
}

// delete removes a few blocks at a time, so that it never holds up the database.
func (w *writer) delete(ctx context.Context, blocks []archive.Block) error {
	for some := range slices.Chunk(blocks, 32) {
		if err := w.h.cfg.Archive.Delete(ctx, some); err != nil {
			return err
		}
		for i := range some {
			w.used -= some[i].Bytes
		}
	}
	return nil
}
