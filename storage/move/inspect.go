package move

import (
	"context"

	"github.com/qiao-tx/qiao/storage"
)

// Content summarizes the data in a store.
type Content struct {
	Transactions int64 `json:"transactions"`
	Branches     int64 `json:"branches"`
	// Locks counts the rows that are locked.
	Locks int64 `json:"locks"`
	// Outcomes counts the finished transactions whose outcomes have not expired.
	Outcomes int64 `json:"outcomes"`
	// Groups counts the transaction groups that are mapped to a cluster.
	Groups int64 `json:"groups"`
	// LastID is the latest transaction or branch id ever used.
	LastID int64 `json:"lastId,string"`
	// Statuses counts the transactions by status.
	Statuses map[string]int64 `json:"statuses"`
}

// Look returns a summary of the data that Copy would copy from store at the time now, in Unix milliseconds. Like Copy,
// it refuses a store that holds an unfinished copy. While Look runs, progress shows whether it is waiting for the
// store.
func Look(ctx context.Context, store storage.Movable, now int64, progress *Progress) (Content, error) {
	progress.startStage(lookAtSource, 0)
	p := &retryingStore{store, "source", defaultPatience, progress}
	if err := Unfinished(ctx, p); err != nil {
		return Content{}, err
	}
	return p.look(ctx, now)
}

const lookAtSource = "look at the source"

// look scans the store and counts its content.
func (p *retryingStore) look(ctx context.Context, now int64) (Content, error) {
	c := Content{Statuses: make(map[string]int64)}
	err := p.Scan(ctx, 0, func(s storage.State) bool {
		c.Transactions++
		c.Branches += int64(len(s.Branches))
		c.Statuses[s.Global.Status.String()]++
		return true
	})
	if err != nil {
		return c, err
	}
	// These two scans start over after an outage of the store. The first function
	// resets the count for each attempt.
	err = p.scanLocks(ctx, func() { c.Locks = 0 }, func(storage.RowKey, storage.Lock) bool {
		c.Locks++
		return true
	})
	if err != nil {
		return c, err
	}
	err = p.scanOutcomes(ctx, func() { c.Outcomes = 0 }, func(g storage.Outcome) bool {
		if g.ExpiresAt > now {
			c.Outcomes++
		}
		return true
	})
	if err != nil {
		return c, err
	}
	groups, err := p.Notes(ctx, storage.NoteGroup)
	if err != nil {
		return c, err
	}
	c.Groups = int64(len(groups))
	c.LastID, err = p.LastID(ctx)
	return c, err
}
