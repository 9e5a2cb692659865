package xa

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/rm"
)

// Defaults of Config.
const (
	// DefaultBranchTimeout is Java's client.rm.xaBranchExecutionTimeout.
	DefaultBranchTimeout = 60 * time.Second
	// DefaultHold is Java's client.rm.xaConnectionTwoPhaseHoldTimeout.
	DefaultHold = 10 * time.Second
)

// maxHeldSessions limits the total number of sessions that are held with a prepared branch or wait for reuse afterwards.
// Sessions beyond the limit are closed at once.
const maxHeldSessions = 256

// cleanupTimeout is the timeout for work that must run even if the caller's context has ended, such as a rollback or the
// report of a failure.
const cleanupTimeout = 5 * time.Second

// cleanupContext returns a context for such work.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

// Config holds the settings with which a database takes part in global transactions under XA.
type Config struct {
	// Dialect is the SQL that the database speaks: MySQL or PostgreSQL. Required.
	Dialect schema.Dialect
	// Coordinator registers the database and its branches. Required.
	Coordinator rm.Coordinator
	// ResourceID identifies the database to the coordinator. All processes that use the same database must use the same
	// ID. Required.
	ResourceID string
	// BranchTimeout is how long a local transaction may take from its registration until it is prepared. The
	// coordinator relies on this limit, so keep it at or below the coordinator's xa-not-found-grace. Zero means
	// DefaultBranchTimeout.
	BranchTimeout time.Duration
	// Hold is how long the session that prepared a branch is kept open for phase two. It applies to MariaDB and to
	// MySQL before 8.0.29, where no other session can finish the branch while that session is open. After Hold the
	// session is closed, so that any session can finish the branch.
	//
	// Zero means DefaultHold. A negative value closes the session as soon as the branch is prepared.
	Hold time.Duration
	// BesideAT declares that AT branches work on the same database. XA branches are then checked, so that they do not
	// overwrite changes of AT branches whose global transaction is still open.
	BesideAT bool
	// Log receives problems that cannot be returned to a caller. If it is nil, only the warnings of Open are logged, to
	// slog.Default.
	Log *slog.Logger
}

// withDefaults validates c and returns it with the defaults filled in.
func (c Config) withDefaults() (Config, error) {
	switch {
	case c.Dialect == schema.SQLite:
		return c, fmt.Errorf("datasource: %w: SQLite has no two-phase commit; use the mode AT", ErrNotSupported)
	case c.Dialect != schema.MySQL && c.Dialect != schema.PostgreSQL:
		return c, errors.New("datasource: the dialect must be MySQL or PostgreSQL")
	case c.Coordinator == nil:
		return c, errors.New("datasource: a coordinator is required")
	case c.ResourceID == "":
		return c, errors.New("datasource: a ResourceID is required, in Java's form jdbc:mysql://host:port/database or jdbc:postgresql://host:port/database")
	case c.BesideAT && c.Dialect == schema.MySQL && sqlparse.MySQL == nil:
		return c, errors.New("datasource: BesideAT needs the parser of MySQL's statements, which this program lacks: add import _ \"github.com/qiao-tx/qiao/datasource/sqlparse/tidb\"")
	case c.BranchTimeout < 0:
		return c, fmt.Errorf("datasource: BranchTimeout is %v: must not be negative", c.BranchTimeout)
	}
	if c.BranchTimeout == 0 {
		c.BranchTimeout = DefaultBranchTimeout
	}
	if c.Hold == 0 {
		c.Hold = DefaultHold
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c, nil
}
