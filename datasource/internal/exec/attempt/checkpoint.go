package attempt

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
)

// MaxSubtransactions bounds the savepoints of one name that a transaction should spend in PostgreSQL, where more than 64
// slow all sessions down.
const MaxSubtransactions = 32

// Checkpoint is a point in an attempt to which the database and AT's knowledge of it can go back together.
type Checkpoint struct {
	attempt   *Attempt
	savepoint string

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
	c.savepoint = savepoint
	return &c, nil
}

// Here returns a checkpoint without a savepoint, for RewindBy.
func (a *Attempt) Here() Checkpoint {
	return Checkpoint{attempt: a, journal: a.journal.Position(), schemaChecks: a.schema.Passed(), changed: a.Changed, written: a.Written}
}

// Rewind rolls back to the savepoint, which stays.
func (c *Checkpoint) Rewind(ctx context.Context) error {
	return c.rewind(func() error {
		_, err := c.attempt.session.Exec(ctx, "ROLLBACK TO SAVEPOINT "+c.savepoint)
		return err
	})
}

// RewindBy is Rewind with a rollback of the caller's, which may end the database's transaction.
func (c *Checkpoint) RewindBy(rollback func() error) error {
	c.attempt.schema.Forget()
	return c.rewind(rollback)
}

// rewind leaves the attempt's work counted as done if the rollback fails.
func (c *Checkpoint) rewind(rollback func() error) error {
	a := c.attempt
	if a.schema.Passed() > c.schemaChecks { // their table locks are about to go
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

// Release removes the savepoint, and keeps the work since.
func (c *Checkpoint) Release(ctx context.Context) error {
	_, err := c.attempt.session.Exec(ctx, "RELEASE SAVEPOINT "+c.savepoint)
	return err
}

// Discard is Rewind and Release.
func (c *Checkpoint) Discard(ctx context.Context) error {
	if err := c.Rewind(ctx); err != nil {
		return err
	}
	return c.Release(ctx)
}
