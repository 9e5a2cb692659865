package attempt

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
)

// MaxSubtransactions is how many savepoints of one name AT should set in a PostgreSQL transaction. Each savepoint
// starts a subtransaction, and more than 64 in one transaction slow down all sessions.
const MaxSubtransactions = 32

// Checkpoint marks a point in an attempt at a statement. Rewinding to it restores
// the database together with AT's bookkeeping: the journal (the undo entries
// collected so far), the checks of cached schemas, and the write counts.
type Checkpoint struct {
	attempt   *Attempt
	savepoint string
	// locks belongs to the savepoint.
	locks image.LocksMark

	// These fields hold the attempt's bookkeeping at the time of the checkpoint.
	journal      journal.Position
	schemaChecks int
	changed      bool
	written      dialect.Writes
}

// Mark sets a savepoint, and returns its checkpoint.
func (a *Attempt) Mark(ctx context.Context, savepoint string) (*Checkpoint, error) {
	if err := a.session.Savepoint(ctx, savepoint); err != nil {
		return nil, err
	}
	c := a.Here()
	c.savepoint, c.locks = savepoint, a.journal.Locks.Mark()
	return &c, nil
}

// Here returns a checkpoint at the current point without setting a savepoint. It can only be used with RewindBy.
func (a *Attempt) Here() Checkpoint {
	return Checkpoint{attempt: a, journal: a.journal.Position(), schemaChecks: a.schema.Passed(), changed: a.Changed, written: a.Written}
}

// Rewind rolls back to the checkpoint. Its savepoint remains set.
func (c *Checkpoint) Rewind(ctx context.Context) error {
	return c.rewind(func() error {
		_, err := c.attempt.session.Exec(ctx, "ROLLBACK TO SAVEPOINT "+c.savepoint)
		if err != nil {
			return err
		}
		c.attempt.journal.Locks.Truncate(c.locks) // The next run may avoid a row that another transaction holds.
		if c.changed {
			return nil
		}
		return c.attempt.Unseen.Recount(ctx, c.attempt.session)
	})
}

// RewindBy rewinds to the checkpoint like Rewind, but calls rollback to undo the changes in the database. rollback may
// end the database transaction.
func (c *Checkpoint) RewindBy(rollback func() error) error {
	// The rollback may release the table locks on which all schema checks rely.
	c.attempt.schema.Forget()
	return c.rewind(rollback)
}

// rewind calls rollback, and then restores AT's bookkeeping. If rollback fails, the attempt's changes still count as
// made.
func (c *Checkpoint) rewind(rollback func() error) error {
	a := c.attempt
	if a.schema.Passed() > c.schemaChecks { // the rollback will release the later checks' table locks
		a.schema.Forget()
	}
	if err := rollback(); err != nil {
		return err
	}
	a.journal.Rewind(c.journal)
	a.Changed = c.changed
	a.Written = c.written
	return nil
}

// Release removes the savepoint, and keeps the changes made after it.
func (c *Checkpoint) Release(ctx context.Context) error {
	_, err := c.attempt.session.Exec(ctx, "RELEASE SAVEPOINT "+c.savepoint)
	return err
}

// Discard rolls back to the checkpoint, and then removes its savepoint.
func (c *Checkpoint) Discard(ctx context.Context) error {
	if err := c.Rewind(ctx); err != nil {
		return err
	}
	return c.Release(ctx)
}
