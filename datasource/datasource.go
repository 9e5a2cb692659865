// Package datasource opens SQL databases that take part in global transactions. The result is an ordinary *sql.DB,
// which ORMs can use. When a global transaction rolls back, its changes in that database are undone.
//
// The root package's App.OpenDB calls this package for you. To use it directly, start with one of these functions:
//
//   - [Open] replaces sql.Open. Its example shows a rollback.
//   - [Wrap] does the same for a driver.Connector.
//   - [Register] is for frameworks that call sql.Open themselves.
//
// With a client c from client.Open:
//
//	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "mysql", DSN: dsn})
//
// Pass the transaction's context to every statement, or to BeginTx. Work without that context is not part of the global
// transaction, and is not rolled back with it. Config.Strict finds such writes, and under a preset it refuses them by
// default.
//
// # Modes
//
// The default mode, [AT] (automatic transaction), commits each change locally and saves the rows' previous values, so
// that a rollback can restore them. It needs the tables that [CreateUndoTable] creates. The mode [XA] uses the
// database's own two-phase commit instead.
//
// # Drivers
//
// This package imports github.com/go-sql-driver/mysql, which registers the driver "mysql". Import any other driver
// yourself, such as github.com/jackc/pgx/v5/stdlib or modernc.org/sqlite.
//
// A program that uses neither MySQL nor MariaDB can leave out their large parser with the build tag
// qiao_no_mysql_parser.
package datasource

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/rm"
)

// Dialect is a kind of database: [MySQL] (which includes MariaDB), [PostgreSQL] or [SQLite]. [DialectOf] returns the
// dialect for a driver's name. The method Quote(identifier) quotes a name for the dialect, and Placeholder(n) returns
// the placeholder of the n-th argument, counted from 1.
type Dialect = schema.Dialect

// Dialects of Config.
const (
	MySQL      = schema.MySQL
	SQLite     = schema.SQLite
	PostgreSQL = schema.PostgreSQL
)

// Mode is how a database takes part.
type Mode uint8

// Modes of Config.
const (
	// AT keeps images of the rows that statements change, and puts them back to
	// roll back. Locks of the database end with the local transaction.
	AT Mode = iota
	// XA leaves it to the database's own two-phase commit: any statement, no
	// undo table, and the database's locks last until the global transaction ends.
	XA
)

// Errors that callers may want to tell apart. Match them with errors.Is.
var (
	// ErrNoUndoTable means that the database lacks the tables that AT needs; see CreateUndoTable.
	ErrNoUndoTable = at.ErrNoUndoTable
	// ErrInMemory means that the SQLite database is in memory, and so cannot take part.
	ErrInMemory = at.ErrInMemory
	// ErrUnsupported means that AT cannot protect a statement, so it was not executed; the error says why and what to
	// do instead.
	ErrUnsupported = sqlparse.ErrUnsupported
	// ErrNoPrimaryKey means that AT cannot identify a table's rows, because the table has neither a primary key nor a
	// unique index on NOT NULL columns.
	ErrNoPrimaryKey = meta.ErrNoPrimaryKey
	// ErrMismatch means that a statement's context carries a global transaction that its local transaction is not
	// part of.
	ErrMismatch = at.ErrMismatch
	// ErrContextMismatch is ErrMismatch, under a name that tells it from tm.ErrBranchMismatch.
	ErrContextMismatch = ErrMismatch
	// ErrMustRollBack means that a local transaction can only be rolled back.
	ErrMustRollBack = at.ErrMustRollBack
	// ErrRowsMoved means that other sessions changed the rows while a statement ran; the local transaction may be
	// tried again.
	ErrRowsMoved = at.ErrRowsMoved
	// ErrPrimaryKeyChanged means that an UPDATE assigns a primary key column.
	ErrPrimaryKeyChanged = at.ErrPrimaryKeyChanged
	// ErrOutcomeUnknown means that the connection broke during COMMIT; roll the global transaction back.
	ErrOutcomeUnknown = at.ErrOutcomeUnknown
	// ErrLocalOutcomeUnknown is ErrOutcomeUnknown, under a name that tells it from tm.ErrGlobalOutcomeUnknown.
	ErrLocalOutcomeUnknown = ErrOutcomeUnknown
	// ErrBranchTimeout means that a local transaction under XA ran longer than Config.BranchTimeout and was rolled
	// back.
	ErrBranchTimeout = xa.ErrBranchTimeout
	// ErrNotSupported means that the database cannot prepare transactions; the error says what to change.
	ErrNotSupported = xa.ErrNotSupported
	// ErrNotIsolated means that it cannot be found out whether a branch of WithXA would change rows of open AT
	// branches; the error says why.
	ErrNotIsolated = xa.ErrNotIsolated
)

// Config says which database takes part, and how.
type Config struct {
	// Driver is the name of a registered database/sql driver. Open needs it.
	Driver string
	// DSN is the driver's data source name. Open needs it; Wrap and Register
	// use it for the default ResourceID only.
	DSN string
	// Dialect is the SQL of the database. The default follows from the driver's
	// name: mysql, pgx, postgres, sqlite or sqlite3.
	Dialect schema.Dialect
	// ResourceID names the database to the coordinator; all services on one
	// database must use the same, or they do not see each other's locks. The
	// default on MySQL is Java's jdbc:mysql://host:port/database; on PostgreSQL
	// Java's jdbc:postgresql://host:port/database, with ?currentSchema= and the
	// DSN's search_path if it has one; on SQLite it is made of the file's path and
	// an id kept in the file.
	ResourceID string

	// SeataGo is for a database that seata-go's services use, too. Both see each other's locks then: ResourceID is by
	// default seata-go's, the DSN without its parameters, and rows are locked under the tables' names in capitals,
	// too. Give the very DSN that those services have. Its user and password become part of the name, as theirs do,
	// and so of what the coordinator stores. Set it in all services on the database or in none.
	SeataGo bool

	// BareDriver makes DB.Driver return the driver that was given to Register, for type switches. Pools that are built on
	// that driver, as by otelsql.Open, do not take part in global transactions.
	BareDriver bool

	// Mode is AT by default. The fields below say which mode reads them; a database
	// may be opened in both modes.
	Mode Mode

	// Without turns safeguards of the client's preset off for this data source: client.StrictWrites, client.CommittedReads,
	// client.LockedReads, client.DecidedAnswers and client.KeptUndoRecords. Others are ignored. See client.Config.Preset.
	Without Safeguard

	// Strict logs or refuses writes whose context carries neither a global transaction nor
	// AllowLocal, in any mode. It finds calls that have lost their context. StrictLog writes
	// to Log, or without one to slog.Default. Default StrictOff, and StrictRefuse under a
	// preset. StrictOff is the zero value, so it does not override a preset: use Without.
	Strict Strictness
	// LocalTables lists tables that no global transaction changes, such as "users, sessions". Strict accepts writes to them
	// without a transaction or AllowLocal, and logs or refuses a global transaction's writes to them. Include the
	// schema, as in "auth.users", if the statements do.
	LocalTables string

	// AlsoXA (AT) lets single local transactions be branches under XA: see WithXA. The
	// database must be able to prepare transactions, or Open fails.
	AlsoXA bool

	// BranchTimeout (XA, or AlsoXA) is how long a local transaction may take until it is
	// prepared; after that it is rolled back. The coordinator relies on it: keep
	// it at or below the coordinator's xa-not-found-grace. Default 60 s, as
	// Java's client.rm.xaBranchExecutionTimeout.
	BranchTimeout time.Duration
	// HoldPrepared (XA, or AlsoXA) is how long the session of a prepared branch is kept for
	// phase two where the database lets no other session finish the branch while
	// it lives: on MariaDB, and on MySQL before 8.0.29. Then it is closed, so that
	// any process can. Default 10 s, as Java's
	// client.rm.xaConnectionTwoPhaseHoldTimeout; negative closes it at once.
	HoldPrepared time.Duration

	// GlobalLocks makes local transactions and autocommit statements outside of global transactions respect global
	// row locks, as WithGlobalLocks does. Without it they may change rows that a rollback has to restore. This field
	// and the following ones, except Log, apply to AT.
	GlobalLocks bool
	// Isolation set to LockReads makes queries in global transactions lock their rows until those end, so that code which
	// reads and then writes is right unchanged. Open refuses it with XA and AlsoXA. Default LockWrites.
	// Under a preset, queries under AT without AlsoXA lock their rows where they can, and otherwise run with a warning.
	// LockWrites is the zero value, so it does not override a preset: use Without.
	Isolation Isolation
	// Counters lists integer or decimal columns, such as "stock.n, account.balance". Under AT, statements like
	// UPDATE stock SET n = n - ? WHERE id = ? AND n >= ? then do not wait for each other's global transactions, and are
	// undone by adding the amount. With "up", as in "stock.sold up", increments share the row instead.
	// See docs/counters.md.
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

	// MaxConns limits the connections that run the application's statements. Use it in place of SetMaxOpenConns: an
	// autocommit statement, or the first of a local transaction, then holds no connection while it waits for rows. AT's
	// own connections and those of WithXA do not count. Default: no limit.
	MaxConns int

	// LockWait is how long a statement queues for rows that other global transactions hold. Default 3 s.
	LockWait time.Duration
	// HoldWait is how long an explicit local transaction waits for rows that it has locked in the database; SQLite does
	// not wait then. If set, it also takes the place of LockWait in such transactions. Default 100 ms.
	HoldWait time.Duration
	// LockPoll is the initial interval for polling a lock; it grows to ten times as much. Default 10 ms.
	LockPoll time.Duration
	// BusyWait is how long SQLite's write lock is waited for. Default 5 s.
	BusyWait time.Duration

	// JavaZone is the time zone of Java services on the same database: dates of
	// undo records, and the lock keys of TIMESTAMPTZ columns, are in it. Default
	// UTC. Unless it is set, Java services leave the rollback of rows with dates to Go services.
	JavaZone *time.Location
	// JavaPackage is the package of Java's classes in the undo records that are
	// written: org.apache.seata, the default, or io.seata where Java services
	// before 2.1.0 work on the same database. Both are read.
	JavaPackage string
	// UndoCompressor compresses long undo records: none, zip, gzip, bzip2, lz4, deflater or zstd. Each is read
	// whatever is set. Default zip, as Java's client.undo.compress.type.
	UndoCompressor string
	// UndoThreshold is the length above which an undo record is compressed, in bytes. Default 65,536, as Java's
	// client.undo.compress.threshold.
	UndoThreshold int

	// Log receives problems that cannot be returned to a caller. By default nothing is logged, except that warnings of
	// hidden triggers and foreign keys, writing functions, wrapped coordinators, unidentified servers and old undo records go to slog.Default.
	Log *slog.Logger
}

// Open opens a database that takes part in global transactions and registers
// it with the coordinator. ctx bounds Open only.
func Open(ctx context.Context, c rm.Coordinator, cfg Config) (*sql.DB, error) {
	if cfg.Driver == "" || cfg.DSN == "" {
		return nil, errors.New("datasource.Open: Driver and DSN are required")
	}
	inner, err := cfg.connector()
	if err != nil {
		return nil, fmt.Errorf("datasource.Open: %w", err)
	}
	connector, err := Wrap(ctx, c, inner, cfg)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	if cfg.MaxConns > 0 && !cfg.AlsoXA {
		// MaxConns bounds the connections. With the default of two idle handles, a busy service would keep reconnecting.
		db.SetMaxIdleConns(math.MaxInt32)
	}
	if strict, ok := connector.(*strictConnector); ok {
		connector = strict.Connector
	}
	if c, ok := connector.(interface{ UsedBy(*sql.DB) }); ok {
		c.UsedBy(db)
	}
	return db, nil
}

// connector finds the registered driver; database/sql has no other way to ask
// for one than to open a pool, which connects to nothing by itself.
func (cfg Config) connector() (driver.Connector, error) {
	db, err := sql.Open(cfg.Driver, cfg.DSN)
	if err != nil {
		return nil, err
	}
	d := db.Driver()
	if err := db.Close(); err != nil {
		return nil, err
	}
	return cfg.connectorFor(d, cfg.DSN)
}

func (cfg Config) connectorFor(d driver.Driver, dsn string) (driver.Connector, error) {
	if registered, ok := d.(*registeredDriver); ok { // the caller wraps it, and once is enough
		return cfg.connectorFor(registered.driver, dsn)
	}
	if _, ok := d.(*mysql.MySQLDriver); ok && !strings.Contains(dsn, "multiStatements=false") {
		parsed, err := mysql.ParseDSN(dsn)
		if err != nil {
			return nil, err
		}
		return at.NewMySQL(parsed)
	}
	if c, ok := d.(driver.DriverContext); ok {
		return c.OpenConnector(dsn)
	}
	return dsnConnector{d, dsn}, nil
}

// dsnConnector is the connector of a driver that has none.
type dsnConnector struct {
	driver driver.Driver
	dsn    string
}

func (c dsnConnector) Connect(context.Context) (driver.Conn, error) { return c.driver.Open(c.dsn) }
func (c dsnConnector) Driver() driver.Driver                        { return c.driver }

// Wrap is like Open for a connector of any driver. Pass the result to sql.OpenDB.
func Wrap(ctx context.Context, c rm.Coordinator, inner driver.Connector, cfg Config) (driver.Connector, error) {
	dialect, id, err := cfg.database()
	if err != nil {
		return nil, err
	}
	if cfg.Mode != AT && (cfg.GlobalLocks || cfg.AlsoXA) {
		return nil, errors.New("datasource: GlobalLocks and AlsoXA are for the mode AT: leave them out, or set Config.Mode to AT")
	}
	if cfg.Mode != AT && cfg.MaxConns != 0 {
		return nil, errors.New("datasource: MaxConns is for the mode AT: under XA, which waits in the database, use SetMaxOpenConns")
	}
	if cfg.Isolation != LockWrites && (cfg.Mode != AT || cfg.AlsoXA) {
		return nil, errors.New("datasource: Isolation is for the mode AT without AlsoXA: under XA, read with FOR UPDATE in the local transaction that writes")
	}
	if cfg.Strict > StrictRefuse {
		return nil, fmt.Errorf("datasource: Config.Strict is %d: set StrictOff, StrictLog or StrictRefuse", cfg.Strict)
	}
	localTables, err := parseLocalTables(dialect, cfg.LocalTables)
	if err != nil {
		return nil, err
	}
	cfg.Dialect, cfg.ResourceID = dialect, id
	cfg = cfg.withPreset(c)
	connector, err := cfg.openMode(ctx, c, inner)
	if err != nil || cfg.Strict == StrictOff {
		return connector, err
	}
	return &strictConnector{
		Connector: connector, dialect: dialect, localTables: localTables,
		refuses: cfg.Strict == StrictRefuse, log: cmp.Or(cfg.Log, slog.Default()),
	}, nil
}

// openMode opens the connector of Config.Mode. Dialect and ResourceID have their defaults by now.
func (cfg Config) openMode(ctx context.Context, c rm.Coordinator, inner driver.Connector) (driver.Connector, error) {
	forAT := cfg.forAT(c)
	forXA := xa.Config{
		Dialect: cfg.Dialect, Coordinator: c, ResourceID: cfg.ResourceID,
		BranchTimeout: cfg.BranchTimeout, Hold: cfg.HoldPrepared, Log: cfg.Log,
	}
	switch {
	case cfg.AlsoXA:
		return openHybrid(ctx, inner, forAT, forXA)
	case cfg.Mode == AT:
		return opened(at.Open(ctx, inner, forAT))
	case cfg.Mode == XA:
		return opened(xa.Open(ctx, inner, forXA))
	}
	return nil, fmt.Errorf("datasource: no mode %d: set Config.Mode to AT or XA", cfg.Mode)
}

func (cfg Config) forAT(c rm.Coordinator) at.Config {
	return at.Config{
		Dialect: cfg.Dialect, Coordinator: c, ResourceID: cfg.ResourceID, LockWait: cfg.LockWait, HoldWait: cfg.HoldWait,
		LockPoll: cfg.LockPoll, BusyWait: cfg.BusyWait, Log: cfg.Log, JavaZone: cfg.JavaZone, JavaPackage: cfg.JavaPackage,
		SeataGo: cfg.SeataGo, GlobalLocks: cfg.GlobalLocks, MaxConns: cfg.MaxConns, Counters: cfg.Counters,
		UndoCompressor: cfg.UndoCompressor, UndoThreshold: cfg.UndoThreshold, TrustedTriggers: cfg.TrustedTriggers,
		BareDeadlockErrors: cfg.BareDeadlockErrors, CompareChangedOnly: cfg.CompareChangedOnly, Isolation: cfg.Isolation,
		Without: cfg.Without,
	}
}

// opened keeps a nil *C from becoming a connector.
func opened[C driver.Connector](connector C, err error) (driver.Connector, error) {
	if err != nil {
		return nil, err
	}
	return connector, nil
}

// database is the dialect and the resource id; "" stands for the id that is made
// of SQLite's file.
func (cfg Config) database() (dialect schema.Dialect, id string, err error) {
	if dialect, err = cfg.dialect(); err != nil {
		return 0, "", err
	}
	switch {
	case cfg.ResourceID != "":
		id = cfg.ResourceID
	case cfg.SeataGo:
		id, _, _ = strings.Cut(cfg.DSN, "?")
		if id == "" {
			err = errors.New("datasource: SeataGo needs the DSN that the services of seata-go have")
		}
		id = strings.ReplaceAll(id, ",", "|")
	case dialect == MySQL:
		id, err = MySQLResourceID(cfg.DSN)
	case dialect == PostgreSQL:
		id, err = PostgreSQLResourceID(cfg.DSN)
	}
	return dialect, id, err
}

func (cfg Config) dialect() (schema.Dialect, error) {
	if cfg.Dialect != 0 {
		return cfg.Dialect, nil
	}
	return DialectOf(cfg.Driver)
}

// DialectOf returns the dialect for a driver's usual name.
func DialectOf(driverName string) (schema.Dialect, error) {
	switch driverName {
	case "mysql":
		return MySQL, nil
	case "sqlite", "sqlite3":
		return SQLite, nil
	case "pgx", "pgx/v5", "postgres":
		return PostgreSQL, nil
	}
	return 0, fmt.Errorf("datasource: the dialect of the driver %q is not known: set Config.Dialect", driverName)
}

// MySQLResourceID is the default name of a database: Java's, with the port
// written out, without credentials or parameters.
func MySQLResourceID(dsn string) (string, error) {
	const set = "set Config.ResourceID, in the form jdbc:mysql://host:port/database"
	if dsn == "" {
		return "", errors.New("datasource: neither a DSN nor a ResourceID is given: " + set)
	}
	parsed, err := mysql.ParseDSN(dsn)
	if err != nil {
		return "", errors.New("datasource: the DSN is not in the form user:password@tcp(host:port)/database: " + set) // err may quote a password
	}
	host, port, err := net.SplitHostPort(parsed.Addr)
	if !strings.HasPrefix(parsed.Net, "tcp") || err != nil {
		return "", fmt.Errorf("datasource: the DSN has no host and port (%s): %s", parsed.Net, set)
	}
	if parsed.DBName == "" {
		return "", errors.New("datasource: the DSN names no database: put it behind the address, …)/database")
	}
	return "jdbc:mysql://" + net.JoinHostPort(host, port) + "/" + parsed.DBName, nil
}

// PostgreSQLResourceID is the default name of a database: Java's, with the port
// written out, without credentials. The DSN's search_path, if it has one, stands
// behind it as Java's currentSchema, its commas as "!". What the DSN leaves out
// comes from where pgx takes it: PGHOST and its like.
func PostgreSQLResourceID(dsn string) (string, error) {
	const set = "set Config.ResourceID, in the form jdbc:postgresql://host:port/database"
	if dsn == "" {
		return "", errors.New("datasource: neither a DSN nor a ResourceID is given: " + set)
	}
	parsed, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return "", errors.New("datasource: the DSN is not in the form postgres://user:password@host:port/database or host=… dbname=…: " + set) // err may quote a password
	}
	if strings.HasPrefix(parsed.Host, "/") || parsed.Host == "" {
		return "", errors.New("datasource: the DSN has no host but a socket: " + set)
	}
	for _, other := range parsed.Fallbacks {
		if other.Host != parsed.Host || other.Port != parsed.Port {
			return "", errors.New("datasource: the DSN has several hosts, which services may write in any order: " + set)
		}
	}
	if parsed.Database == "" {
		return "", errors.New("datasource: the DSN names no database: put it behind the address, …/database")
	}
	id := "jdbc:postgresql://" + net.JoinHostPort(parsed.Host, strconv.Itoa(int(parsed.Port))) + "/" + parsed.Database
	if path := parsed.RuntimeParams["search_path"]; path != "" {
		id += "?currentSchema=" + strings.ReplaceAll(path, ",", "!")
	}
	return strings.ReplaceAll(id, ",", "|"), nil // a comma separates resource ids on the wire
}

// WithGlobalLocks returns a context for work outside of global transactions that respects their locks, as Java's
// @GlobalLock does. Give it to BeginTx, or to an autocommit statement:
//
//	tx, err := db.BeginTx(datasource.WithGlobalLocks(ctx), nil)
//
// A write or a SELECT … FOR UPDATE then waits for rows that an open global transaction has changed. It waits up to
// Config.LockWait (default 3 s), and then fails with rm.ErrLockConflict. In an explicit local transaction,
// Config.HoldWait replaces that limit if you have set it.
//
// Locks that AT cannot foresee, such as those of a plain INSERT, are checked by Commit. With a coordinator that has no
// lock queue, such as Seata's, Commit checks the locks of all writes. Commit waits up to Config.HoldWait (default
// 100 ms), and rolls the local transaction back if the conflict remains.
//
// Statements that AT cannot protect are refused with ErrUnsupported. Inside of a global transaction, and under XA, the
// context changes nothing.
func WithGlobalLocks(ctx context.Context) context.Context { return at.WithGlobalLocks(ctx) }

// WithoutGlobalLocks returns a context for work outside of global transactions that ignores
// their locks although Config.GlobalLocks is set.
func WithoutGlobalLocks(ctx context.Context) context.Context { return at.WithoutGlobalLocks(ctx) }

// InDoubt lists the branches that are prepared on the database of db and that no
// phase two has ended, whoever prepared them; db need not be opened by this
// package. Under load there are always some; one that stays is a matter for an
// operator, who finishes it with its statements when the coordinator does not.
func InDoubt(ctx context.Context, db *sql.DB, dialect schema.Dialect) ([]PreparedBranch, error) {
	return xa.InDoubt(ctx, db, dialect)
}

// PreparedBranch is an XA branch that the database has prepared, and that has not been committed or rolled back yet.
// [InDoubt] lists such branches. The fields are:
//
//   - XID is the ID of the global transaction, and ID that of the branch.
//   - Commit and Rollback are the SQL statements with which an operator can finish the branch by hand.
type PreparedBranch = xa.PreparedBranch

// CreateUndoTable creates the tables that AT needs where they are missing. Open does not, since a service seldom has
// that privilege. db need not be opened by this package.
func CreateUndoTable(ctx context.Context, db *sql.DB, dialect schema.Dialect) error {
	return at.CreateUndoTable(ctx, db, dialect)
}

// UndoTableDDL returns the statements of CreateUndoTable, for migration tools.
func UndoTableDDL(dialect schema.Dialect) (string, error) { return at.UndoTableDDL(dialect) }
