package history

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/archive"
)

// The history keeps a record of each finished transaction. Records are queued in
// memory, and written to the archive in blocks about a second later, so a crash or a
// full queue can lose some. A period for which records may be missing is a "gap".
// This file maintains the checkpoints from which a search learns the gaps.
//
// For example, a node of a shared database has written its records up to 10:00:00,
// and crashes. Its checkpoint still says that it is running. Whoever reads that
// checkpoint at 10:05:00 concludes that those five minutes are a gap.

// heartbeatMillis is the interval, in milliseconds, at which an idle node of a shared store renews its checkpoint.
const heartbeatMillis = 10_000

// checkpoint describes the completeness of the history as one node knows it, so that a search can report which periods
// may be missing. Each node stores its checkpoint in the archive, as JSON.
type checkpoint struct {
	Node string `json:"node,omitempty"`
	// Since is, for each class of records (committed and failed), the time from
	// which the history is complete except for Gaps.
	Since [numClasses]int64 `json:"since"`
	Gaps  []operator.Gap    `json:"gaps,omitempty"`
	// Reached is the position up to which the node has written its records.
	Reached position `json:"reached"`
	// Running is true while a node of a shared store runs. It may then have queued records that a crash would lose,
	// because there is no log to replay.
	Running bool `json:"running,omitempty"`
}

// emptyBlock returns an empty block with the id under which the checkpoint is
// stored. The id is a hash of the node's address, in the range from 1 to
// firstBlockID-1, which blocks of records never use.
func (c *checkpoint) emptyBlock() archive.Block {
	return archive.Block{ID: int64(archive.TermOf(c.Node)%(firstBlockID-1)) + 1}
}

// absorb merges the other checkpoint into c. alive says whether the other node is still live. If it was running and has
// died or stopped renewing its checkpoint, the time since its last write becomes a gap.
func (c *checkpoint) absorb(other *checkpoint, alive bool) {
	for class, since := range other.Since {
		c.Since[class] = max(c.Since[class], since)
	}
	for _, g := range other.Gaps {
		c.Gaps = addGap(c.Gaps, g)
	}
	from := other.Reached.Time
	now := time.Now().UnixMilli()
	switch {
	case !other.Running: // The node cannot have lost any queued records.
	case !alive:
		c.Gaps = addGap(c.Gaps, newGap(from, now, operator.GapStopped))
	case now-from > 3*heartbeatMillis:
		c.Gaps = addGap(c.Gaps, newGap(from, now, operator.GapUnwritten))
	}
}

// isAlive reports whether node is among the live servers that share the archive.
func (c *Config) isAlive(node string) bool {
	return c.Nodes != nil && slices.ContainsFunc(c.Nodes(), func(n storage.Node) bool { return n.Address == node })
}

// loadCheckpoints reads all checkpoints from the archive, and returns those of the other nodes. On its first successful
// call it also initializes w.checkpoint.
func (w *writer) loadCheckpoints(ctx context.Context) ([]checkpoint, error) {
	h := w.h
	list, err := h.cfg.Archive.List(ctx, archive.Range{Before: firstBlockID, Limit: listLimit})
	if err != nil {
		return nil, err
	}
	var all []checkpoint
	for i := range list {
		data, err := h.cfg.Archive.Read(ctx, list[i].ID)
		if err != nil {
			return nil, err
		}
		var c checkpoint
		if json.Unmarshal(data, &c) == nil {
			all = append(all, c)
		}
	}
	isOwn := func(c checkpoint) bool { return c.Node == h.cfg.Node }
	ownIndex := slices.IndexFunc(all, isOwn)
	switch now := time.Now().UnixMilli(); {
	case w.checkpoint == nil:
		w.checkpoint = &checkpoint{Node: h.cfg.Node, Since: [numClasses]int64{w.opened, w.opened}, Reached: position{Time: w.opened}}
		if len(all) > 0 { // The history is older than this process.
			w.checkpoint.Since = all[0].Since
		}
		if ownIndex >= 0 {
			w.checkpoint.absorb(&all[ownIndex], false /* alive */) // An earlier process on this node wrote it.
			w.checkpoint.Reached = all[ownIndex].Reached
			h.mu.Lock()
			h.resumed = w.checkpoint.Reached
			h.mu.Unlock()
		}
	case len(all) == 0 && w.saved != nil: // The archive was emptied, or was replaced after damage.
		w.checkpoint.Since = [numClasses]int64{now, now}
		w.saved = nil
		w.prunedAt = time.Time{}
	}
	return slices.DeleteFunc(all, isOwn), nil
}

// saveCheckpoint writes w.checkpoint to the archive if it has changed.
func (w *writer) saveCheckpoint(ctx context.Context) (err error) {
	b := w.checkpoint.emptyBlock()
	b.Data, err = json.Marshal(w.checkpoint)
	if err != nil {
		return err
	}
	if bytes.Equal(b.Data, w.saved) {
		return nil
	}
	// If the saved checkpoint has disappeared, the archive may have been emptied. Reload first, so that the new
	// checkpoint does not claim to cover records that are lost.
	old, err := w.h.cfg.Archive.Read(ctx, b.ID)
	if err == nil && old == nil && w.saved != nil {
		if _, err := w.loadCheckpoints(ctx); err != nil {
			return err
		}
		w.saved = nil
		return w.saveCheckpoint(ctx)
	}
	if err := w.h.cfg.Archive.Put(ctx, &b); err != nil {
		return err
	}
	w.saved = b.Data
	return nil
}

// adoptCheckpoints merges the checkpoints of dead nodes into this node's checkpoint, and deletes them. A dead node's
// address may never be used again, so nothing else would clean them up.
func (w *writer) adoptCheckpoints(ctx context.Context) error {
	others, err := w.loadCheckpoints(ctx)
	if err != nil {
		return err
	}
	var gone []archive.Block
	for i := range others {
		c := &others[i]
		if w.h.cfg.isAlive(c.Node) {
			continue
		}
		// A node that is not listed as live counts as dead only once it has also
		// stopped renewing its checkpoint.
		if time.Now().UnixMilli()-c.Reached.Time > 2*heartbeatMillis {
			w.checkpoint.absorb(c, false /* alive */)
			gone = append(gone, c.emptyBlock())
		}
	}
	if len(gone) == 0 {
		return nil
	}
	if w.saveCheckpoint(ctx) != nil {
		// Ignore a failed save, because pruning must continue when space is short.
		return nil
	}
	return w.delete(ctx, gone)
}
