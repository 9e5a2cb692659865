package at

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/rm"
)

// Defaults of Config.
const (
	DefaultLockWait = 3 * time.Second
	DefaultHoldWait = 100 * time.Millisecond
	DefaultLockPoll = 10 * time.Millisecond
	DefaultBusyWait = 5 * time.Second

	DefaultUndoCompressor = "zip"
	DefaultUndoThreshold  = 64 << 10
)

// closeWait bounds Connector.Close.
const closeWait = 3 * time.Second

// Config says how a database takes part.
type Config struct {
	// Dialect is the SQL that the database speaks. Required.
	Dialect schema.Dialect
	// MySQL is the parser of MySQL's statements. The default is that of package
	// datasource/sqlparse/tidb.
	MySQL sqlparse.Parser
	// Coordinator registers the database and its branches. Required.
	Coordinator rm.Coordinator
	// ResourceID names the database to the coordinator. Processes on the same
	// database must use the same. Required but on SQLite, where the default is
	// made of the file's path and the id kept in the file.
	ResourceID string

	// Without turns safeguards of the client's preset off; see datasource.Config.
	Without preset.Safeguard

	// GlobalLocks makes work outside of global transactions respect global row locks, as WithGlobalLocks does.
	GlobalLocks bool
	// Isolation says whether queries in global transactions lock their rows; see datasource.Config. Zero: LockWrites.
	Isolation Isolation
	// Counters lists the columns whose changes in one direction share a row, such as "stock.n, stock.sold up": see docs/counters.md.
	Counters string

	// TrustedTriggers names triggers whose effects outside of their row a rollback need not undo, such as those that
	// write an audit trail: "trigger", "table.trigger" or "table.*", separated by commas. A rollback fires them too.
	TrustedTriggers string

	// CompareChangedOnly lets the rollback of an UPDATE compare only the columns that it assigned or changed. Changes of
	// other columns by writers outside of global transactions then stay, and do not stop the rollback. Leave it off if
	// such writers compute their values from columns that a rollback may restore.
	CompareChangedOnly bool

	// BareDeadlockErrors returns the database's deadlock errors as the driver gave them, for type assertions. They
	// then do not match rm.ErrLockConflict.
	BareDeadlockErrors bool

	// MaxConns limits the connections that run the application's statements; see datasource.Config. Zero: no limit.
	MaxConns int

	// LockWait is how long a statement queues for rows that other global transactions hold. Zero: DefaultLockWait.
	LockWait time.Duration
	// HoldWait is how long an explicit local transaction waits for rows that it has locked in the database; SQLite does
	// not wait then. If set, it also takes the place of LockWait in such transactions. Zero: DefaultHoldWait.
	HoldWait time.Duration
	// LockPoll is the initial interval for polling a lock; it grows to ten times as much. Zero: DefaultLockPoll.
	LockPoll time.Duration
	// BusyWait is how long SQLite's write lock is waited for. Zero: DefaultBusyWait.
	BusyWait time.Duration

	// JavaZone is the time zone of Java services on the same database, in which
	// they read and write dates of undo records. Nil: UTC.
	JavaZone *time.Location
	// SeataGo: rows are locked under the tables' names in capitals, too, as seata-go does it.
	SeataGo bool
	// JavaPackage is the package of Java's classes in the undo records that are
	// written: org.apache.seata, or io.seata when Java services before 2.1.0 must
	// read them. Both are read. Empty: org.apache.seata.
	JavaPackage string
	// UndoCompressor compresses long undo records: none, zip, gzip, bzip2, lz4, deflater or zstd. Each is read.
	// Empty: DefaultUndoCompressor.
	UndoCompressor string
	// UndoThreshold is the length above which a record is compressed, in bytes. Zero: DefaultUndoThreshold.
	UndoThreshold int

	// Log receives problems that cannot be returned to a caller. Nil: nothing is logged.
	Log *slog.Logger
}

func (c Config) check(d dialect.Dialect) error {
	switch {
	case c.Coordinator == nil:
		return errors.New("a coordinator is required")
	case c.ResourceID == "" && d.ResourceIDForm() != "":
		return errors.New("a ResourceID is required, in Java's form " + d.ResourceIDForm())
	case c.JavaPackage != "" && c.JavaPackage != undo.ApachePackage && c.JavaPackage != undo.IOPackage:
		return fmt.Errorf("JavaPackage is %q; set %s, or %s for Java services before 2.1.0", c.JavaPackage, undo.ApachePackage, undo.IOPackage)
	case c.Isolation > LockReads:
		return fmt.Errorf("the Isolation %d is unknown; set LockWrites or LockReads", c.Isolation)
	case c.MaxConns < 0:
		return fmt.Errorf("MaxConns is %d; set a number of connections, or 0 for no limit", c.MaxConns)
	case c.UndoThreshold < 0:
		return fmt.Errorf("UndoThreshold is %d; set bytes, or UndoCompressor to none", c.UndoThreshold)
	}
	if _, err := compress.ByName(cmp.Or(c.UndoCompressor, DefaultUndoCompressor)); err != nil {
		return fmt.Errorf("UndoCompressor: %w", err)
	}
	return nil
}

func (c Config) withDefaults() Config {
	c.UndoCompressor = cmp.Or(c.UndoCompressor, DefaultUndoCompressor)
	c.UndoThreshold = cmp.Or(c.UndoThreshold, DefaultUndoThreshold)
	for value, fallback := range map[*time.Duration]time.Duration{
		&c.LockWait: DefaultLockWait, &c.HoldWait: DefaultHoldWait, &c.LockPoll: DefaultLockPoll,
		&c.BusyWait: DefaultBusyWait,
	} {
		if *value <= 0 {
			*value = fallback
		}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}
