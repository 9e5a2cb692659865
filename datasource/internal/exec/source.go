// Package exec is phase one of AT: it runs planned statements, records their images, and commits local transactions as
// branches.
//
// An adapter implements [Driver] for its connections, and passes every call of the application through a [Conn]. See
// datasource/at/DESIGN.md.
package exec

import (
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

// Source is what all connections of one data source share. Package at documents the settings.
type Source struct {
	ResourceID  string
	Dialect     dialect.Dialect
	Coordinator rm.Coordinator
	// Optional has the Coordinator's optional interfaces.
	Optional capability.Set
	UndoLog  *undolog.Log
	// Side is for reads that must stay out of the application's transaction.
	Side *sidepool.Pool
	// Log is silent by default, and Warnings is not.
	Log, Warnings *slog.Logger
	// BranchData is the application data of its branches.
	BranchData string

	GlobalLocks, LockReads, BareDeadlockErrors bool
	// OnlyAT means that the adapter cannot run branches under XA.
	OnlyAT bool
	// EmptyLocks has the settings by which lock keys are written.
	EmptyLocks image.Locks
	// QueueWait is how long a statement of an explicit transaction queues for its rows.
	LockWait, HoldWait, QueueWait, LockPoll time.Duration
	// Pipelining reports that statements may share a round trip where the driver can do that.
	Pipelining bool
	// DSNCountsFound reports how the DSN asks to count updated rows. It is nil if the DSN is unknown.
	DSNCountsFound func() bool
	// Watch sees the waits of the application's connections.
	Watch *poolwatch.Watch

	functions    functionCache
	held         heldRows
	hold         schemaHold
	speculations speculations
	slowHolders  slowHolders
	countsFound  atomic.Pointer[bool]
	// exclusiveUntil is the Unix time, in nanoseconds, that suspendSharing has set.
	exclusiveUntil atomic.Int64
	// passersUntil is the one that notePassed has set.
	passersUntil atomic.Int64
}

// forgetSchema drops all that is cached of the catalogue.
func (s *Source) forgetSchema() {
	s.Dialect.Tables().Clear()
	s.functions.clear()
}
