package session

import (
	"cmp"
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// This file runs queries in a snapshot of AT's own, in which rows and undo records agree.

// Sparer is implemented by a Driver that can lend a spare connection. Unlike a side connection, a spare connection has the
// settings of the application's DSN, so it can run the application's queries.
type Sparer interface {
	// WithSpare calls work with a spare connection, in a new snapshot. It returns sidepool.ErrUnavailable if it cannot get
	// one quickly.
	WithSpare(ctx context.Context, work func(Driver) error) error
}

// HasSpare reports whether a spare connection can run queries in place of this one. That requires that the application
// has not changed its session.
func (s *Session) HasSpare() bool {
	_, ok := s.Driver.(Sparer)
	isChanged := s.settings.customized || s.settings.hasTemporary || s.settings.migrated || s.tx.customized || s.Path() != ""
	return ok && s.Caps.RowLocks && !isChanged
}

// NoteCustomized records that a statement may have changed a setting until the end of the transaction.
func (s *Session) NoteCustomized() { s.tx.customized = true }

// NoteUsedSpare records that the application has got a result from a spare connection.
func (s *Session) NoteUsedSpare() { s.tx.usedSpare = true }

// HasUsedSpare reports whether NoteUsedSpare was called in the open local transaction.
func (s *Session) HasUsedSpare() bool { return s.tx.usedSpare }

// OnSpare calls work, and redirects the session's queries to a spare connection until work returns. These queries must
// buffer their rows.
func (s *Session) OnSpare(ctx context.Context, work func(context.Context) error) error {
	if !s.HasSpare() {
		return sidepool.ErrUnavailable
	}

	// Limit the time, because the query may wait for a migration that is waiting for this transaction.
	spareCtx, cancel := context.WithTimeout(ctx, 2*max(s.Source.LockWait, SideWait))
	defer cancel()
	ownDriver, begin, checks, expectsOpen := s.Driver, s.begin, s.checks, s.expectsOpen
	defer func() { s.Driver, s.begin, s.checks, s.expectsOpen = ownDriver, begin, checks, expectsOpen }()
	s.begin, s.checks, s.expectsOpen = notDeferred, nil, false // These belong to the session's own transaction.
	err := ownDriver.(Sparer).WithSpare(spareCtx, func(spare Driver) error {
		s.Driver = spare
		return work(spareCtx)
	})

	timedOut := err != nil && spareCtx.Err() != nil && ctx.Err() == nil
	if timedOut {
		return fmt.Errorf("%w: %v", sidepool.ErrUnavailable, err)
	}
	return err
}

// InSnapshot calls work in a new snapshot on this connection, which must have no open transaction. If the result has a Tail,
// the snapshot ends with that.
func (s *Session) InSnapshot(ctx context.Context, work func() (Result, error)) (result Result, err error) {
	end := func(err error) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), config.CleanupWait)
		defer cancel()
		_, endErr := s.Driver.Exec(ctx, "ROLLBACK")
		s.Broken = s.Broken || endErr != nil
		return cmp.Or(err, endErr)
	}
	for _, statement := range s.Dialect.BeginSnapshot() {
		if _, err := s.Driver.Exec(ctx, statement); err != nil {
			return Result{}, end(err)
		}
	}
	result, err = work()
	if err != nil || result.Tail == nil {
		return result, end(cmp.Or(err, result.Close()))
	}
	result.Tail.OnEnd(end)
	return result, nil
}
