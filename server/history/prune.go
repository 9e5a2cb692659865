package history

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/storage/archive"
)

// This file keeps the archive of finished transactions within its limits on age and
// size. The archive consists of blocks of records, and is pruned by deleting whole
// blocks. Committed and failed transactions are in separate classes of blocks, so
// that failures can be kept longer. The node's checkpoint records since when each
// class is complete, and pruning moves that time forward.

const (
	pruneEvery = time.Minute
	// minBytes is the size that the history may keep even when space is short. Deleting so little would not help the
	// store.
	minBytes = 256 << 10
	// Pruning frees an extra 1/slackDivisor of the budget, so that it need not run again for every new block.
	slackDivisor = 16
	// listLimit is how many blocks are listed at once.
	listLimit = 256
)

var errNoSpace = errors.New("the remaining space is left to open transactions; free some on the disk, or in Redis")

// enforceBounds prunes the archive if it exceeds its budget, has grown considerably, or has not been pruned for
// pruneEvery. It returns errNoSpace if there is no room to write.
func (w *writer) enforceBounds(ctx context.Context) error {
	spare, err := w.h.cfg.Archive.Spare(ctx)
	if err != nil {
		return err
	}
	// w.usedBytes does not include the recent writes of other nodes. So prune after some growth too, which measures the
	// size again.
	budget := w.budget(spare)
	hasGrown := w.usedBytes-w.usedAtPrune > budget/slackDivisor
	if w.usedBytes > budget || hasGrown || time.Since(w.prunedAt) > pruneEvery {
		if err := w.prune(ctx, spare); err != nil {
			return err
		}
		w.usedAtPrune = w.usedBytes
		w.prunedAt = time.Now()
	}
	if w.usedBytes+spare < minBytes {
		return errNoSpace
	}
	return nil
}

// budget returns the size that the archive may have. spare is the space that is left
// for it on the disk or in Redis, as reported by archive.Store.Spare.
func (w *writer) budget(spare int64) int64 {
	return min(w.h.cfg.MaxBytes, max(w.usedBytes+spare, minBytes))
}

// prune deletes the blocks that are past their retention, and then the oldest blocks until the archive is within its
// budget.
func (w *writer) prune(ctx context.Context, spare int64) error {
	if err := w.adoptCheckpoints(ctx); err != nil {
		return err
	}
	blocks, sizes, err := w.inventory(ctx)
	if err != nil {
		return err
	}
	w.usedBytes = sizes[classCommitted] + sizes[classFailed]
	var victims []archive.Block
	evict := func(class int) {
		b := &blocks[class][0]
		victims = append(victims, *b)
		blocks[class] = blocks[class][1:]
		sizes[class] -= b.Bytes
		w.checkpoint.Since[class] = max(w.checkpoint.Since[class], latestTime(b)+1)
	}
	for class, oldest := range w.h.cfg.retentionCutoffs() {
		for len(blocks[class]) > 0 && latestTime(&blocks[class][0]) < oldest {
			evict(class)
		}
	}
	// Choose the class to delete from. While commits use more than a quarter of the
	// budget, delete commits. After that, delete the oldest block of either class.
	budget := w.budget(spare)
	for sizes[classCommitted]+sizes[classFailed] > budget-budget/slackDivisor {
		switch {
		case len(blocks[classFailed]) == 0:
			evict(classCommitted)
		case len(blocks[classCommitted]) == 0:
			evict(classFailed)
		case sizes[classCommitted] > budget/4, blocks[classCommitted][0].ID < blocks[classFailed][0].ID:
			evict(classCommitted)
		default:
			evict(classFailed)
		}
	}
	if len(victims) == 0 {
		return nil
	}
	// Save the checkpoint first, so that it never claims to cover deleted blocks. Delete even if the save fails,
	// because it may fail for lack of space.
	return errors.Join(w.saveCheckpoint(ctx), w.delete(ctx, victims))
}

// inventory lists the blocks of each class, oldest first, and their total sizes.
// Blocks of a third class, which hold only events for timelines, count as failures.
func (w *writer) inventory(ctx context.Context) (blocks [numClasses][]archive.Block, sizes [numClasses]int64, err error) {
	r := archive.Range{Before: math.MaxInt64, Until: math.MaxInt64, Limit: listLimit}
	for {
		list, err := w.h.cfg.Archive.List(ctx, r)
		if err != nil {
			return blocks, sizes, err
		}
		for _, b := range list {
			r.Before = b.ID
			if b.ID < firstBlockID { // This block is a checkpoint.
				continue
			}
			class := min(max(b.Class, classCommitted), classFailed)
			blocks[class] = append(blocks[class], b)
			sizes[class] += b.Bytes
		}
		if len(list) < r.Limit {
			slices.Reverse(blocks[classCommitted])
			slices.Reverse(blocks[classFailed])
			return blocks, sizes, nil
		}
	}
}

// retentionCutoffs returns, for each class, the earliest end time that is still within its retention.
func (c *Config) retentionCutoffs() [numClasses]int64 {
	now := time.Now()
	return [numClasses]int64{now.Add(-c.Keep).UnixMilli(), now.Add(-max(c.Keep, c.KeepFailed)).UnixMilli()}
}
