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
	"github.com/qiao-tx/qiao/internal/safeguard"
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

// closeWait is the longest time that Connector.Close waits for connections to close.
const closeWait = 3 * time.Second

// Config sets how a database takes part in global transactions under AT.
type Config struct {
	// Dialect is the kind of database. Required.
	Dialect schema.Dialect
	// MySQL is the parser for MySQL statements. The default is the parser in package datasource/sqlparse/tidb.
	MySQL sqlparse.Parser
	// Coordinator registers the database and its branches. Required.
	Coordinator rm.Coordinator
	// ResourceID is the name by which the coordinator knows the database. All processes on one database must use the
	// same ID. It is required, except on SQLite, where the default is built from the file's path and an identifier
	// stored in the file.
	ResourceID string

	// Without turns safeguards off, in addition to those that the client has turned off. It accepts
	// client.CommittedReads, and ignores the others.
	Without safeguard.Set

	// GlobalLocks makes work outside of global transactions respect global row locks, as WithGlobalLocks does.
	GlobalLocks bool
	// Isolation controls whether queries in global transactions lock their rows; see datasource.Config. Zero means
	// LockWrites.
	Isolation Isolation
	// Counters lists columns that are only added to or subtracted from, such as
	// "stock.n, stock.sold up". Several global transactions may subtract from such a
	// column at once, without waiting for each other's lock on the row. For a column
	// marked "up", the same holds for additions instead. See docs/counters.md.
	Counters string

	// TrustedTriggers lists triggers whose effects on other rows need not be undone by a rollback, such as triggers
	// that write an audit trail. Entries are separated by commas, and have the form "trigger", "table.trigger" or
	// "table.*". A rollback fires these triggers too. An entry "name()" trusts a function in the same way.
	TrustedTriggers string

	// CompareChangedOnly makes the rollback of an UPDATE compare only the columns that the UPDATE assigned or changed.
	// If a writer outside of global transactions has changed other columns, its changes are kept and do not stop the
	// rollback. Leave it off if those writers compute their values from columns that a rollback may restore.
	CompareChangedOnly bool

	// MaxConns limits the connections that run the application's statements; see datasource.Config. Zero means no
	// limit.
	MaxConns int

	// LockWait is how long a statement queues for rows that other global transactions hold. Zero means DefaultLockWait.
	LockWait time.Duration
	// HoldWait is how long an explicit local transaction waits for global locks on rows that it has already locked in
	// the database. On SQLite it does not wait in that situation. If set, HoldWait also replaces LockWait in explicit
	// local transactions. Zero means DefaultHoldWait.
	HoldWait time.Duration
	// LockPoll is the initial interval for polling a lock. The interval grows to ten times this value. Zero means
	// DefaultLockPoll.
	LockPoll time.Duration
	// BusyWait is how long to wait for SQLite's write lock. Zero means DefaultBusyWait.
	BusyWait time.Duration

	// JavaZone is the time zone in which Java services on the same database read and write the dates in undo records.
	// Nil means UTC.
	JavaZone *time.Location
	// SeataGo makes AT also lock rows under their table's name in upper case, as seata-go does.
	SeataGo bool
	// JavaPackage is the Java package name that new undo records use for Seata's classes. Empty means org.apache.seata.
	// Set io.seata if Java services before 2.1.0 must read the records. Records with either name can always be read.
	JavaPackage string
	// UndoCompressor is the compression for long undo records: none, zip, gzip, bzip2, lz4, deflater or zstd. Records
	// in any of these formats can always be read. Empty means DefaultUndoCompressor.
	UndoCompressor string
	// UndoThreshold is the length above which a record is compressed, in bytes. Zero means DefaultUndoThreshold.
	UndoThreshold int

	// Log receives problems that cannot be returned to a caller. If it is nil, only a few warnings are logged, to
	// slog.Default; see datasource.Config.
	Log *slog.Logger
}

func (c Config) validate(d dialect.Dialect) error {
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
	if c.LockWait <= 0 {
		c.LockWait = DefaultLockWait
	}
	if c.HoldWait <= 0 {
		c.HoldWait = DefaultHoldWait
	}
	if c.LockPoll <= 0 {
		c.LockPoll = DefaultLockPoll
	}
	if c.BusyWait <= 0 {
		c.BusyWait = DefaultBusyWait
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

// sagaWait returns how long a compensation, or a Run in a saga step, waits for a row. It is zero if the user has chosen
// the waits.
func (c Config) sagaWait() time.Duration {
	if c.LockWait > 0 || c.HoldWait > 0 {
		return 0
	}
	return time.Minute // the default timeout of the transaction that holds the row
}
