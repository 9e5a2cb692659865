package move

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// These errors are returned by Copy. A copy that is refused at the start leaves the destination unchanged.
var (
	// ErrInUse means that a coordinator has one of the stores open. Stop the coordinator first.
	ErrInUse = errors.New("the store is in use")
	// ErrNotEmpty means that the destination has transactions that do not come from an interrupted copy of this source.
	// Choose another destination, or empty it.
	ErrNotEmpty = errors.New("the destination is not empty")
	// ErrUnfinished means that the store is the destination of an unfinished copy. Run that copy again.
	ErrUnfinished = errors.New("the store holds an unfinished copy")
	// ErrDiffers means that verification found a difference between the source and the destination. The destination
	// stays marked as unfinished.
	ErrDiffers = errors.New("the copy differs from its source")
)

// Options configures Copy.
type Options struct {
	// Source is a name for the source store. It must be the same in each attempt, because Copy recognizes an
	// interrupted copy by it.
	Source string
	// Now is the current time in Unix milliseconds. Outcomes that have expired by then are not copied.
	Now int64
	// Parallel is the number of concurrent writes to the destination. A high number lets the store combine many
	// transactions into few writes. The default is 1024.
	Parallel int
	// Patience is how long Copy keeps retrying while a store is unavailable, for example during a failover, or because
	// the copy itself overloads the database. The default is 10 minutes.
	Patience time.Duration
	// Progress, if not nil, is updated as the copy advances.
	Progress *Progress
}

const defaultParallel = 1024

// Copy copies the content of from into to, verifies the result, and returns a summary of the source. No other process
// may use either store meanwhile.
//
// Before it writes any data, Copy marks the destination as unfinished, and it
// removes the mark only on success. The mark is a note, one of the small key-value
// records that a store keeps beside its transactions. [Unfinished] reports this
// mark. Copy may be repeated after any error, and then skips the transactions that
// it has already written.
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
	c := &copier{
		Options: o,
		from:    &retryingStore{from, "source", o.Patience, o.Progress},
		to:      &retryingStore{to, "destination", o.Patience, o.Progress},
	}
	content, err := c.run(ctx)
	if err != nil {
		return content, fmt.Errorf("%s: %w", o.Progress.stage(), err)
	}
	return content, nil
}

// copier holds the state of one call of Copy.
type copier struct {
	Options
	from, to *retryingStore
	// present holds the ids of the transactions that an earlier attempt has written. It is nil in the first attempt.
	present map[int64]struct{}
}

func (c *copier) run(ctx context.Context) (Content, error) {
	c.Progress.startStage(lookAtSource, 0)
	if err := errors.Join(c.checkExclusive(ctx), Unfinished(ctx, c.from)); err != nil {
		return Content{}, err
	}
	content, err := c.from.look(ctx, c.Now)
	if err != nil {
		return content, err
	}

	c.Progress.startStage("look at the destination", 0)
	if err := c.checkSharedLocks(ctx); err != nil {
		return content, err
	}
	if err := c.markUnfinished(ctx); err != nil {
		return content, err
	}

	c.Progress.startStage("copy the transactions", content.Transactions)
	if err := c.copyTransactions(ctx); err != nil {
		return content, err
	}
	if len(c.present) > 0 {
		// Check these transactions before anything else is written, because the source may have changed since the
		// earlier attempt.
		c.Progress.startStage("compare what an earlier attempt has written", content.Transactions)
		if err := c.compareTransactions(ctx); err != nil {
			return content, err
		}
	}
	if err := c.copyOutcomes(ctx, content.Outcomes); err != nil {
		return content, err
	}
	if err := errors.Join(c.copyNotes(ctx), c.copyLastID(ctx)); err != nil {
		return content, err
	}

	c.Progress.startStage("compare", content.Transactions)
	if err := c.compare(ctx); err != nil {
		return content, err
	}
	if err := c.checkExclusive(ctx); err != nil {
		return content, err
	}

	c.Progress.startStage("finish", 0)
	// A note with an empty value is deleted, so this removes the mark of an unfinished copy.
	return content, c.to.PutNote(ctx, storage.Note{Kind: storage.NoteMove, Key: c.Source})
}

// checkExclusive returns ErrInUse if another process has the source or the destination open.
func (c *copier) checkExclusive(ctx context.Context) error {
	for _, side := range []*retryingStore{c.from, c.to} {
		others, err := side.Others(ctx)
		if err != nil {
			return fmt.Errorf("the %s: %w", side.name, err)
		}
		if len(others) > 0 {
			return fmt.Errorf("%w: %s has the %s open (%d in all); stop it; if it has died, wait until its lease has expired",
				ErrInUse, describeProcess(others[0]), side.name, len(others))
		}
	}
	return nil
}

// checkSharedLocks returns an error if the source has shared row locks or lock groups that the destination cannot
// store.
func (c *copier) checkSharedLocks(ctx context.Context) (refused error) {
	shares := storage.SharesLocks(c.to.Movable)
	groups := storage.GroupsLocks(c.to.Movable)
	if shares && groups {
		return nil
	}
	unsupported := func(b storage.Branch) bool {
		return (b.Shared > 0 && !shares) || (b.Groups != "" && !groups)
	}
	err := c.from.Scan(ctx, 0, func(s storage.State) bool {
		if slices.ContainsFunc(s.Branches, unsupported) {
			refused = storage.Unfit("transaction " + s.XID + " has debited a counter, and the destination cannot keep shared " +
				"row locks: start a server on the source, let such transactions end, and copy again")
		}
		return refused == nil
	})
	return errors.Join(err, refused)
}

// describeProcess describes the process that has a store open, for an error message.
func describeProcess(n storage.Node) string {
	if n.Address == "" {
		return "another qiao store command"
	}
	return "the coordinator " + n.Address
}

// markUnfinished checks that the destination is empty, and marks it as an unfinished copy. If it already has the mark
// for this source, the copy is resumed: markUnfinished then only fills c.present.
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

	resuming := len(marks) > 0
	present := make(map[int64]struct{})
	err = c.to.Scan(ctx, 0, func(s storage.State) bool {
		present[s.Global.ID] = struct{}{}
		return resuming // otherwise one transaction is enough to show that the destination is not empty
	})
	if err != nil {
		return err
	}
	if resuming {
		c.present = present
		return nil
	}

	for id := range present { // present has at most one id here
		return fmt.Errorf("%w: it has transactions (for instance %d) that are not from an interrupted copy of %s; choose another store, or empty this one", ErrNotEmpty, id, c.Source)
	}
	if err := checkNoLocks(ctx, c.to); err != nil {
		return err
	}
	return c.to.PutNote(ctx, storage.Note{Kind: storage.NoteMove, Key: c.Source, Value: "begun"})
}

// checkNoLocks returns ErrNotEmpty if the destination has row locks. They may belong to a transaction that another program
// has not stored yet.
func checkNoLocks(ctx context.Context, store *retryingStore) (held error) {
	err := store.scanLocks(ctx, nil /* begin */, func(row storage.RowKey, l storage.Lock) bool {
		held = fmt.Errorf("%w: it has row locks: %w; choose another, or empty it", ErrNotEmpty, &storage.LockHeld{Key: row, Holder: l})
		return false
	})
	return errors.Join(err, held)
}

// Unfinished returns an error that wraps ErrUnfinished if the store is the destination of an unfinished copy. No
// coordinator may use such a store.
func Unfinished(ctx context.Context, store storage.Movable) error {
	marks, err := store.Notes(ctx, storage.NoteMove)
	if err != nil {
		return err
	}
	if len(marks) == 0 {
		return nil
	}
	return fmt.Errorf("%w of %s: some of its transactions may be missing; run the same copy again, or empty the store", ErrUnfinished, marks[0].Key)
}

// copyTransactions copies the open transactions that the destination does not have yet.
func (c *copier) copyTransactions(ctx context.Context) error {
	w := newWriters(c.Parallel)
	err := c.from.Scan(ctx, 0, func(s storage.State) bool {
		if _, copied := c.present[s.Global.ID]; copied {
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

// copyOutcomes copies the unexpired outcomes of finished transactions. total is their number, for the progress report.
func (c *copier) copyOutcomes(ctx context.Context, total int64) error {
	w := newWriters(c.Parallel)
	begin := func() { c.Progress.startStage("copy the outcomes of finished transactions", total) }
	err := c.from.scanOutcomes(ctx, begin, func(outcome storage.Outcome) bool {
		if outcome.ExpiresAt <= c.Now {
			return true
		}
		return w.write(ctx, func() error {
			// ErrMoved means that the outcome is already there. compare verifies it later.
			if err := c.to.Apply(ctx, outcome.Whole()); err != nil && !errors.Is(err, storage.ErrMoved) {
				return fmt.Errorf("write the outcome of transaction %d: %w", outcome.ID, err)
			}
			c.Progress.add(1)
			return nil
		})
	})
	return errors.Join(err, w.wait())
}

// copiedNotes lists the kinds of notes that are copied, each with its name for error messages.
var copiedNotes = []struct{ kind, name string }{
	{storage.NoteGroup, "transaction group"}, {storage.NoteAudit, "record of an operator's action"},
	{storage.NotePeople, "list of accounts"}, {storage.NoteToken, "access token"}, {storage.NoteIDKey, "key of the transaction ids"},
}

func (c *copier) copyNotes(ctx context.Context) error {
	for _, noteType := range copiedNotes {
		notes, err := c.from.Notes(ctx, noteType.kind)
		for _, n := range notes {
			err = errors.Join(err, c.to.PutNote(ctx, n))
		}
		if err != nil {
			return err
		}
	}
	return c.deleteRevokedTokens(ctx)
}

// deleteRevokedTokens deletes the access tokens that an earlier attempt has copied, and that have since been revoked at the
// source.
func (c *copier) deleteRevokedTokens(ctx context.Context) error {
	if c.present == nil { // There was no earlier attempt.
		return nil
	}
	valid, err1 := c.from.Notes(ctx, storage.NoteToken)
	copied, err2 := c.to.Notes(ctx, storage.NoteToken)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	for _, n := range copied {
		if slices.Contains(valid, n) {
			continue
		}
		if err := c.to.PutNote(ctx, storage.Note{Kind: n.Kind, Key: n.Key}); err != nil { // an empty value deletes the note
			return err
		}
	}
	return nil
}

// copyLastID raises the destination's last id to the source's. Otherwise the destination could reuse the id of a
// transaction or branch that no longer exists.
func (c *copier) copyLastID(ctx context.Context) error {
	sourceLast, err := c.from.LastID(ctx)
	if err != nil {
		return err
	}
	if sourceLast == 0 {
		return nil
	}
	destLast, err := c.to.LastID(ctx)
	if err != nil {
		return err
	}
	if storage.LaterID(destLast, sourceLast) == destLast {
		return nil // the destination's id is already at least as late
	}
	return c.to.Apply(ctx, storage.Used(sourceLast))
}
