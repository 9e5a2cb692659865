package session

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// Sparer is implemented by a Driver that can lend a spare connection, on which a query sees newer rows than its
// transaction's snapshot. Unlike a side connection, a spare connection has the settings of the application's DSN, so it
// can run the application's queries.
type Sparer interface {
	// WithSpare calls work with a spare connection. It returns sidepool.ErrUnavailable if it cannot get one quickly.
	WithSpare(ctx context.Context, work func(Driver) error) error
}

// HasSpare reports whether a spare connection can run queries in place of this one. That requires that the application
// has not changed its session. It is true only on InnoDB, because other databases need no spare connection.
func (s *Session) HasSpare() bool {
	_, ok := s.Driver.(Sparer)
	return ok && s.Caps.ScanLocks && !s.settings.customized && !s.settings.hasTemporary
}

// HasUsedSpare reports whether the open local transaction has called OnSpare.
func (s *Session) HasUsedSpare() bool { return s.tx.usedSpare }

// OnSpare calls work, and redirects the session's queries to a spare connection until work returns. These queries must
// buffer their rows.
func (s *Session) OnSpare(ctx context.Context, work func(context.Context) error) error {
	if err := s.Flush(ctx); err != nil {
		return err
	}
	s.tx.usedSpare = true

	// Limit the time, because the query may wait for a migration that is waiting for this transaction.
	spareCtx, cancel := context.WithTimeout(ctx, max(s.Source.LockWait, SideWait))
	defer cancel()
	ownDriver := s.Driver
	defer func() { s.Driver = ownDriver }()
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
