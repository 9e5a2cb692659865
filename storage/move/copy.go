package move

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// Errors of Copy. After each the destination is as useful, or as useless, as before.
var (
	// ErrInUse: a coordinator has one of the stores open. Stop it.
	ErrInUse = errors.New("the store is in use")
	// ErrNotEmpty: the destination has transactions, and they are no interrupted
	// copy of this source. Choose another, or empty it.
	ErrNotEmpty = errors.New("the destination is not empty")
	// ErrUnfinished: the store is the destination of a copy that has not been
	// finished. Run the copy again.
	ErrUnfinished = errors.New("the store holds an unfinished copy")
	// ErrDiffers: what was copied is not what the source holds. The destination stays
	// marked as unfinished.
	ErrDiffers = errors.New("the copy differs from its source")
)

// Options say how to copy.
type Options struct {
	// Source names the source, the same in each attempt: by it an interrupted copy
	// is recognised.
	Source string
	// Now is the time in milliseconds since 1970: outcomes that have expired by then
	// are left behind.
	Now int64
	// Parallel is how many transactions are on their way into the destination at
	// once: a store makes few records of many. Default 1024.
	Parallel int
	// Patience is how long one of the stores may be unavailable, for example while it fails over, or
	// because the copy itself keeps its database busy. Default 10 minutes.
	Patience time.Duration
	// Progress, when not nil, tells how far the copy is.
	Progress *Progress
}

const defaultParallel = 1024

// Copy copies what from holds into to, compares both, and returns what was there.
// Nobody else may use either meanwhile. It may be repeated after any error: what
// is there already is not written again. Until it has returned without an error,
// Unfinished refuses the destination.
func Copy(ctx context.Context, from, to storage.Movable, o Options) (Content, error) {
	if o.Parallel == 0 {
		o.Parallel = defaultParallel
	}
	if o.Patience == 0 {
		o.Patience = defaultPatience
	}
	if o.Progress == nil {
		o.Progress = new(Progress)
	}
	c := &copier{from: &retryingStore{from, "source", o.Patience, o.Progress}, to: &retryingStore{to, "destination", o.Patience, o.Progress}, Options: o}
	content, err := c.run(ctx)
	if err != nil {
		return content, fmt.Errorf("%s: %w", o.Progress.stage(), err)
	}
	return content, nil
}

// copier is one attempt.
type copier struct {
	Options
	from, to *retryingStore
	// present are the transactions that an earlier attempt has written.
	present map[int64]struct{}
}

func (c *copier) run(ctx context.Context) (Content, error) {
	c.Progress.enter(lookAtSource, 0)
	if err := errors.Join(c.checkExclusive(ctx), Unfinished(ctx, c.from)); err != nil {
		return Content{}, err
	}
	content, err := c.from.look(ctx, c.Now)
	if err != nil {
		return content, err
	}
	c.Progress.enter("look at the destination", 0)
	if err := c.checkSharedLocks(ctx); err != nil {
		return content, err
	}
	if err := c.markUnfinished(ctx); err != nil {
		return content, err
	}
	c.Progress.enter("copy the transactions", content.Transactions)
	if err := c.transactions(ctx); err != nil {
		return content, err
	}
	if len(c.present) > 0 { // before anything else is written: they may be of another day
		c.Progress.enter("compare what an earlier attempt has written", content.Transactions)
		if err := c.compareTransactions(ctx); err != nil {
			return content, err
		}
	}
	if err := c.outcomes(ctx, content.Outcomes); err != nil {
		return content, err
	}
	if err := errors.Join(c.notes(ctx), c.lastID(ctx)); err != nil {
		return content, err
	}
	c.Progress.enter("compare", content.Transactions)
	if err := c.compare(ctx); err != nil {
		return content, err
	}
	if err := c.checkExclusive(ctx); err != nil {
		return content, err
	}
	c.Progress.enter("finish", 0)
	return content, c.to.PutNote(ctx, storage.Note{Kind: storage.NoteMove, Key: c.Source})
}

// checkExclusive refuses stores that somebody else uses.
func (c *copier) checkExclusive(ctx context.Context) error {
	for _, side := range []*retryingStore{c.from, c.to} {
		others, err := side.Others(ctx)
		if err != nil {
			return fmt.Errorf("the %s: %w", side.name, err)
		}
		if len(others) > 0 {
			return fmt.Errorf("%w: %s has the %s open (%d in all); stop it; if it has died, wait until its lease has expired",
				ErrInUse, who(others[0]), side.name, len(others))
		}
	}
	return nil
}

// checkSharedLocks refuses a source with shared row locks if the destination cannot keep them.
func (c *copier) checkSharedLocks(ctx context.Context) (refused error) {
	shares, groups := storage.SharesLocks(c.to.Movable), storage.GroupsLocks(c.to.Movable)
	if shares && groups {
		return nil
	}
	err := c.from.Scan(ctx, 0, func(s storage.State) bool {
		if slices.ContainsFunc(s.Branches, func(b storage.Branch) bool { return b.Shared > 0 && !shares || b.Groups != "" && !groups }) {
			refused = storage.Unfit("transaction " + s.XID + " has debited a counter, and the destination cannot keep shared " +
				"row locks: start a server on the source, let such transactions end, and copy again")
		}
		return refused == nil
	})
	return errors.Join(err, refused)
}

func who(n storage.Node) string {
	if n.Address == "" {
		return "another qiao store command"
	}
	return "the coordinator " + n.Address
}

// markUnfinished marks the destination as an unfinished copy, unless it is one of this source.
func (c *copier) markUnfinished(ctx context.Context) error {
	marks, err := c.to.Notes(ctx, storage.NoteMove)
	if err != nil {
		return err
	}
	for _, m := range marks {
		if m.Key != c.Source {
			return fmt.Errorf("%w: it holds an unfinished copy of %s, not of %s; finish that one, or empty it", ErrNotEmpty, m.Key, c.Source)
		}
	}
	present := make(map[int64]struct{})
	err = c.to.Scan(ctx, 0, func(s storage.State) bool {
		present[s.Global.ID] = struct{}{}
		return len(marks) > 0
	})
	if err != nil {
		return err
	}
	if len(marks) == 0 {
		for id := range present {
			return fmt.Errorf("%w: it has transactions (for instance %d) that are not from an interrupted copy of %s; choose another store, or empty this one", ErrNotEmpty, id, c.Source)
		}
		if err := noLocks(ctx, c.to); err != nil {
			return err
		}
		return c.to.PutNote(ctx, storage.Note{Kind: storage.NoteMove, Key: c.Source, Value: "begun"})
	}
	c.present = present
	return nil
}

// noLocks refuses a destination with locks, which may be of a transaction that
// another program has not written down yet.
func noLocks(ctx context.Context, store *retryingStore) (held error) {
	err := store.scanLocks(ctx, nil, func(row storage.RowKey, l storage.Lock) bool {
		held = fmt.Errorf("%w: it has row locks: %w; choose another, or empty it", ErrNotEmpty, &storage.LockHeld{Key: row, Holder: l})
		return false
	})
	return errors.Join(err, held)
}

// Unfinished answers ErrUnfinished when the store is the destination of a copy that
// is not done: no coordinator may use it.
func Unfinished(ctx context.Context, store storage.Movable) error {
	marks, err := store.Notes(ctx, storage.NoteMove)
	if err != nil || len(marks) == 0 {
		return err
	}
	return fmt.Errorf("%w of %s: some of its transactions may be missing; run the same copy again, or empty the store", ErrUnfinished, marks[0].Key)
}

// transactions writes those that are not there yet.
func (c *copier) transactions(ctx context.Context) error {
	w := newWriters(c.Parallel)
	err := c.from.Scan(ctx, 0, func(s storage.State) bool {
		if _, there := c.present[s.Global.ID]; there {
			c.Progress.add(1)
			return true
		}
		return w.write(ctx, func() error {
			err := c.to.Apply(ctx, storage.Whole(&s))
			if err != nil {
				return fmt.Errorf("write transaction %s: %w", s.XID, err)
			}
			c.Progress.add(1)
			return nil
		})
	})
	return errors.Join(err, w.wait())
}

func (c *copier) outcomes(ctx context.Context, total int64) error {
	w := newWriters(c.Parallel)
	begin := func() { c.Progress.enter("copy the outcomes of finished transactions", total) }
	err := c.from.outcomes(ctx, begin, func(g storage.Outcome) bool {
		if g.ExpiresAt <= c.Now {
			return true
		}
		return w.write(ctx, func() error {
			// One that is there already was moved: compare looks at it.
			if err := c.to.Apply(ctx, g.Whole()); err != nil && !errors.Is(err, storage.ErrMoved) {
				return fmt.Errorf("write the outcome of transaction %d: %w", g.ID, err)
			}
			c.Progress.add(1)
			return nil
		})
	})
	return errors.Join(err, w.wait())
}

// copiedNotes are the kinds of notes that belong to the content of a store, as people call them.
var copiedNotes = []struct{ kind, name string }{
	{storage.NoteGroup, "transaction group"}, {storage.NoteAudit, "record of an operator's action"},
	{storage.NotePeople, "list of accounts"}, {storage.NoteToken, "access token"},
}

func (c *copier) notes(ctx context.Context) error {
	for _, of := range copiedNotes {
		notes, err := c.from.Notes(ctx, of.kind)
		for _, n := range notes {
			err = errors.Join(err, c.to.PutNote(ctx, n))
		}
		if err != nil {
			return err
		}
	}
	return c.withdrawTokens(ctx)
}

// withdrawTokens removes the access tokens that an earlier attempt has copied, and that were withdrawn at the source since.
func (c *copier) withdrawTokens(ctx context.Context) error {
	if c.present == nil {
		return nil
	}
	valid, err1 := c.from.Notes(ctx, storage.NoteToken)
	there, err2 := c.to.Notes(ctx, storage.NoteToken)
	err := errors.Join(err1, err2)
	for _, n := range there {
		if err == nil && !slices.Contains(valid, n) {
			err = c.to.PutNote(ctx, storage.Note{Kind: n.Kind, Key: n.Key})
		}
	}
	return err
}

// lastID keeps the destination from using an id again that the source has used for
// something that is gone.
func (c *copier) lastID(ctx context.Context) error {
	last, err := c.from.LastID(ctx)
	if err != nil || last == 0 {
		return err
	}
	there, err := c.to.LastID(ctx)
	if err != nil || storage.LaterID(there, last) == there {
		return err
	}
	return c.to.Apply(ctx, storage.Used(last))
}
