// Package config defines [Source], the settings and shared services of an AT data source. An adapter fills it in when
// it opens the data source, and package exec and its subpackages read it.
package config

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/rm"
)

// CleanupWait is the timeout for cleanup, such as a ROLLBACK, that must run even after the caller's context has ended.
const CleanupWait = 5 * time.Second

// Source holds the configuration of one data source. All fields must be set before its first connection is used.
// Package at documents the user's settings.
type Source struct {
	ResourceID  string
	Dialect     dialect.Dialect
	Coordinator rm.Coordinator
	// Optional holds the optional interfaces that Coordinator implements.
	Optional capability.Set
	UndoLog  *undolog.Log
	// Side is the pool of side connections, for reads that must stay out of the application's transaction.
	Side *sidepool.Pool
	// Spares is the pool of spare connections; see session.Sparer.
	Spares *sidepool.Pool
	// Log discards its messages by default. Warnings is for messages that the user should see even then.
	Log, Warnings *slog.Logger
	// BranchData is the application data with which branches are registered.
	BranchData string
	// StatementName and TxName describe this data source's statements and local transactions in error messages.
	StatementName, TxName string

	// GlobalLocks makes work outside of global transactions respect global locks.
	GlobalLocks bool
	// LockReads makes queries lock their rows, and refuses a query that cannot.
	LockReads bool
	// CommittedReads refuses a branch that overwrites a value that has changed since its global transaction read it.
	// It also keeps statements from seeing undecided changes; see package read.
	CommittedReads bool
	// BesideXA is true if the data source also runs XA branches, whose writes are checked against its queries.
	BesideXA bool
	// OnlyAT is true if the adapter cannot run branches under XA.
	OnlyAT bool
	// EmptyLocks is an empty set of locks that carries the settings for formatting lock keys. Copy it to start a new
	// set.
	EmptyLocks image.Locks
	// LockWait is how long an autocommit call waits for its rows, and QueueWait is the same limit for a statement of an
	// explicit transaction. HoldWait limits a wait for rows that are already locked in the database. LockPoll is the
	// polling interval.
	LockWait, HoldWait, QueueWait, LockPoll time.Duration
	// SagaWait, unless it is zero, replaces LockWait and QueueWait for the writes of a compensation, or of a Run in a step.
	SagaWait time.Duration
	// Pipelining is true if statements may share a round trip, where the driver supports that.
	Pipelining bool
	// DSNCountsFound reports whether the DSN asks the server to count matched rows instead of changed rows. It is nil
	// if the DSN is unknown.
	DSNCountsFound func() bool
	// Watch tracks the connections that wait for global locks, to detect deadlocks over the connection pool.
	Watch *poolwatch.Watch

	// countsFound caches the result of CountsFound.
	countsFound atomic.Pointer[bool]
}

// ProtectsReads reports whether queries are kept from returning values that may still be rolled back.
func (s *Source) ProtectsReads() bool { return s.LockReads || s.CommittedReads }

// CountsFound reports whether an UPDATE on this data source counts all matched rows, and not only the changed ones. It
// finds out by a trial on undo_log. If the trial is impossible, it relies on the DSN.
func (s *Source) CountsFound(ctx context.Context) (bool, error) {
	if known := s.countsFound.Load(); known != nil {
		return *known, nil
	}
	found, err := s.UndoLog.CountsFound(ctx, s.Side)
	switch {
	case err == nil: // the trial has succeeded
	case !s.TrialImpossible(err) || s.DSNCountsFound == nil:
		return false, err
	case s.Dialect.Classify(err).Is(dialect.Denied): // a missing privilege is not temporary, so cache the DSN's value
		found = s.DSNCountsFound()
	default: // do not cache: the cause, such as a connection limit, may be temporary
		return s.DSNCountsFound(), nil
	}
	s.countsFound.Store(&found)
	return found, nil
}

// TrialImpossible reports whether err means that the trial of CountsFound lacked a privilege or a connection.
func (s *Source) TrialImpossible(err error) bool {
	return errors.Is(err, sidepool.ErrUnavailable) || s.Dialect.Classify(err).Is(dialect.StatementOnly)
}
