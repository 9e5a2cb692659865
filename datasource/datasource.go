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
// Pass the transaction's context to every statement, or to BeginTx. Work without
// that context is not part of the global transaction, and is not rolled back with
// it. Config.Strict finds such writes. By default they are refused.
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
	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/internal/safeguard"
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

// Safeguard names a safety check that Config.Without can turn off, or several of them joined with |. Package client has
// the values, such as client.StrictWrites.
type Safeguard = safeguard.Set

// Mode selects how a database takes part in global transactions.
type Mode uint8

// Modes of Config.
const (
	// AT saves images of the rows that statements change, and restores the rows from them on a rollback. The database's
	// locks are released when the local transaction ends.
	AT Mode = iota
	// XA uses the database's own two-phase commit. It accepts any statement and needs no undo table, but the database's
	// locks are held until the global transaction ends.
	XA
)

// Errors that callers may want to handle. Match them with errors.Is.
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
	// ErrContextMismatch is another name for ErrMismatch that is harder to confuse with tm.ErrBranchMismatch.
	ErrContextMismatch = ErrMismatch
	// ErrMustRollBack means that a local transaction can only be rolled back.
	ErrMustRollBack = at.ErrMustRollBack
	// ErrRowsMoved means that other sessions changed the rows while a statement ran; the local transaction may be
	// tried again.
	ErrRowsMoved = at.ErrRowsMoved
	// ErrPrimaryKeyChanged means that a statement changes primary keys to values that AT cannot know.
	ErrPrimaryKeyChanged = at.ErrPrimaryKeyChanged
	// ErrOutcomeUnknown means that the connection broke during COMMIT; roll the global transaction back.
	ErrOutcomeUnknown = at.ErrOutcomeUnknown
	// ErrLocalOutcomeUnknown is another name for ErrOutcomeUnknown that is harder to confuse with
	// tm.ErrGlobalOutcomeUnknown.
	ErrLocalOutcomeUnknown = ErrOutcomeUnknown
	// ErrBranchTimeout means that a local transaction under XA ran longer than Config.BranchTimeout and was rolled
	// back.
	ErrBranchTimeout = xa.ErrBranchTimeout
	// ErrNotSupported means that the database cannot prepare transactions; the error says what to change.
	ErrNotSupported = xa.ErrNotSupported
	// ErrNotIsolated means that Qiao cannot check whether a WithXA branch would change rows of open AT branches; the
	// error says why.
	ErrNotIsolated = xa.ErrNotIsolated
)

// Config identifies a database, and sets how it takes part in global transactions.
type Config struct {
	// Driver is the name of a registered database/sql driver. Open needs it.
	Driver string
	// DSN is the driver's data source name. Open needs it; Wrap and Register
	// use it for the default ResourceID only.
	DSN string
	// Dialect is the kind of database. The default is derived from the driver's name: mysql, pgx, postgres, sqlite or
	// sqlite3.
	Dialect schema.Dialect
	// ResourceID is the name by which the coordinator knows the database. All services on one database must use the
	// same ID, or they do not see each other's locks. The default depends on the database:
	//
	//   - MySQL: jdbc:mysql://host:port/database, as in Java.
	//   - PostgreSQL: jdbc:postgresql://host:port/database, as in Java. If the DSN has a search_path, it is appended as
	//     ?currentSchema=.
	//   - SQLite: an ID built from the file's path and an identifier stored in the file.
	ResourceID string

	// SeataGo makes the data source share global locks with seata-go services on the same database. ResourceID then
	// defaults to seata-go's form, the DSN without its parameters, and rows are also locked under their table's name in
	// upper case.
	//
	// Use exactly the DSN that the seata-go services use. As with seata-go, the DSN's user and password become part of
	// the resource ID, which the coordinator stores. Set this field in all services on the database, or in none.
	SeataGo bool

	// Mode is AT by default. The comments below say which mode each field applies to. The same database may be opened
	// in both modes.
	Mode Mode

	// Without turns safeguards off for this data source, in addition to those in the client's Config.Without. It accepts
	// client.StrictWrites and client.CommittedReads, and ignores the others.
	Without Safeguard

	// Strict logs or refuses writes whose context carries neither a global transaction nor AllowLocal, in any mode. Use
	// it to find calls that have lost their context. StrictLog writes to Log, or to slog.Default if Log is nil.
	//
	// The default is StrictRefuse. StrictOff is the zero value, so it takes effect only with Without: client.StrictWrites.
	Strict Strictness
	// LocalTables lists tables that no global transaction changes, such as "users, sessions". Strict accepts writes to them
	// without a transaction or AllowLocal, and logs or refuses a global transaction's writes to them. Include the
	// schema, as in "auth.users", if the statements do.
	LocalTables string

	// AlsoXA (AT) lets individual local transactions run as XA branches; see WithXA. The database must be able to
	// prepare transactions, or Open fails.
	AlsoXA bool

	// BranchTimeout (XA, or AlsoXA) limits the time from the start of a local transaction until its commit. A
	// slower transaction is rolled back. The coordinator relies on this limit, so keep it at or below the coordinator's
	// xa-not-found-grace. The default is 60 s, like Java's client.rm.xaBranchExecutionTimeout.
	BranchTimeout time.Duration
	// HoldPrepared (XA, or AlsoXA) is how long the session of a prepared branch is kept open for phase two. It matters
	// on MariaDB, and on MySQL before 8.0.29, where no other session can finish the branch while that session is open.
	// After this time the session is closed, so that any process can finish the branch.
	//
	// The default is 10 s, like Java's client.rm.xaConnectionTwoPhaseHoldTimeout. A negative value closes the session
	// at once.
	HoldPrepared time.Duration

	// GlobalLocks makes local transactions and autocommit statements outside of global transactions respect global
	// row locks, as WithGlobalLocks does. Without it they may change rows that a rollback has to restore. This field
	// and the following ones, except Log, apply to AT.
	GlobalLocks bool
	// Isolation set to LockReads makes a query in a global transaction lock its rows until that transaction ends. Code
	// that reads and then writes is then correct without changes. Open refuses LockReads with XA and AlsoXA.
	//
	// The default is LockWrites, under which client.CommittedReads protects the queries.
	Isolation Isolation
	// Counters lists integer or decimal columns, such as "stock.n, account.balance". Under AT, statements like
	// UPDATE stock SET n = n - ? WHERE id = ? AND n >= ? then do not wait for each other's global transactions, and are
	// undone by adding the amount. With "up", as in "stock.sold up", increments share the row instead.
	// See docs/counters.md.
	Counters string

	// TrustedTriggers lists triggers whose effects on other rows need not be undone by a rollback, such as triggers
	// that write an audit trail. Entries are separated by commas, and have the form "trigger", "table.trigger" or
	// "table.*". A rollback fires these triggers too. An entry "name()" trusts a function in the same way.
	TrustedTriggers string

	// CompareChangedOnly makes the rollback of an UPDATE compare only the columns that the UPDATE assigned or changed.
	// If a writer outside of global transactions has changed other columns, its changes are kept and do not stop the
	// rollback. Leave it off if those writers compute their values from columns that a rollback may restore.
	CompareChangedOnly bool

	// MaxConns limits the connections that run the application's statements, as SetMaxOpenConns does on a pool from Open. Pools
	// from Wrap and Register need it instead, because AT cannot see their limit. AT's internal connections and the connections
	// for WithXA do not count. Default: no limit.
	MaxConns int

	// LockWait is how long a statement queues for rows that other global transactions hold. Default 3 s.
	LockWait time.Duration
	// HoldWait is how long an explicit local transaction waits for global locks on rows that it has already locked in
	// the database. On SQLite it does not wait in that situation. If set, HoldWait also replaces LockWait in explicit
	// local transactions. Default 100 ms.
	HoldWait time.Duration
	// LockPoll is the initial interval for polling a lock. The interval grows to ten times this value. Default 10 ms.
	LockPoll time.Duration
	// BusyWait is how long to wait for SQLite's write lock. Default 5 s.
	BusyWait time.Duration

	// JavaZone is the time zone of Java services on the same database. Dates in undo records, and the lock keys of
	// TIMESTAMPTZ columns, are written in this zone. Default UTC. Unless it is set, Java services leave the rollback of
	// rows with dates to Go services.
	JavaZone *time.Location
	// JavaPackage is the Java package name that new undo records use for Seata's classes. The default is
	// org.apache.seata. Set io.seata if Java services before 2.1.0 work on the same database. Records with either name
	// can always be read.
	JavaPackage string
	// UndoCompressor is the compression for long undo records: none, zip, gzip, bzip2, lz4, deflater or zstd. Records
	// in any of these formats can always be read. The default is zip, like Java's client.undo.compress.type.
	UndoCompressor string
	// UndoThreshold is the length above which an undo record is compressed, in bytes. Default 65,536, as Java's
	// client.undo.compress.threshold.
	UndoThreshold int

	// Log receives problems that cannot be returned to a caller. By default only a few warnings are logged, to
	// slog.Default. They are about hidden triggers and foreign keys, functions that write, wrapped coordinators,
	// unidentified servers and old undo records.
	Log *slog.Logger
}

// Open opens a database that takes part in global transactions, and registers it with the coordinator. ctx applies only
// to the call to Open, not to later use of the database.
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
		// MaxConns limits the physical connections. With database/sql's default of two idle connections, a busy service
		// would keep reconnecting.
		db.SetMaxIdleConns(math.MaxInt32)
	}
	// Tell the AT or XA connector about its pool, so that it can keep waiters for rows from
	// occupying all connections.
	if strict, ok := connector.(*strictConnector); ok {
		connector = strict.Connector
	}
	if c, ok := connector.(interface{ UsedBy(*sql.DB) }); ok {
		c.UsedBy(db)
	}
	return db, nil
}

// connector returns a connector for cfg.Driver and cfg.DSN. The only way to look up a driver in database/sql is to open
// a pool. That does not connect to the database.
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

// connectorFor returns d's connector for dsn. For go-sql-driver/mysql it returns a connector on which AT can send
// several statements in one round trip, unless the DSN has multiStatements=false.
func (cfg Config) connectorFor(d driver.Driver, dsn string) (driver.Connector, error) {
	if registered, ok := d.(*registeredDriver); ok {
		// Unwrap a driver from Register, because the caller would wrap it a second time.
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

// dsnConnector implements driver.Connector for a driver that does not provide a connector.
type dsnConnector struct {
	driver driver.Driver
	dsn    string
}

func (c dsnConnector) Connect(context.Context) (driver.Conn, error) { return c.driver.Open(c.dsn) }
func (c dsnConnector) Driver() driver.Driver                        { return c.driver }

// Wrap is like Open for a connector of any driver. Pass the result to sql.OpenDB.
func Wrap(ctx context.Context, c rm.Coordinator, inner driver.Connector, cfg Config) (driver.Connector, error) {
	dialect, id, err := cfg.dialectAndResourceID()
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
	cfg.Dialect = dialect
	cfg.ResourceID = id
	cfg.Without |= capability.Without(c)
	if cfg.Strict == StrictOff && !cfg.Without.Has(safeguard.StrictWrites) {
		cfg.Strict = StrictRefuse
	}
	connector, err := cfg.openMode(ctx, c, inner)
	if err != nil {
		return connector, err
	}
	if cfg.Strict == StrictOff {
		return connector, nil
	}
	return &strictConnector{
		Connector: connector, dialect: dialect, localTables: localTables,
		functions: newStoredFunctions(dialect, inner, cfg.TrustedTriggers),
		refuses:   cfg.Strict == StrictRefuse, log: cmp.Or(cfg.Log, slog.Default()),
	}, nil
}

// openMode opens the connector for cfg.Mode. The caller must have filled in Dialect and ResourceID.
func (cfg Config) openMode(ctx context.Context, c rm.Coordinator, inner driver.Connector) (driver.Connector, error) {
	atConfig := cfg.atConfig(c)
	xaConfig := xa.Config{
		Dialect: cfg.Dialect, Coordinator: c, ResourceID: cfg.ResourceID,
		BranchTimeout: cfg.BranchTimeout, Hold: cfg.HoldPrepared, Log: cfg.Log,
	}
	switch {
	case cfg.AlsoXA:
		return openHybrid(ctx, inner, atConfig, xaConfig)
	case cfg.Mode == AT:
		return asConnector(at.Open(ctx, inner, atConfig))
	case cfg.Mode == XA:
		return asConnector(xa.Open(ctx, inner, xaConfig))
	}
	return nil, fmt.Errorf("datasource: no mode %d: set Config.Mode to AT or XA", cfg.Mode)
}

func (cfg Config) atConfig(c rm.Coordinator) at.Config {
	return at.Config{
		Dialect: cfg.Dialect, Coordinator: c, ResourceID: cfg.ResourceID, LockWait: cfg.LockWait, HoldWait: cfg.HoldWait,
		LockPoll: cfg.LockPoll, BusyWait: cfg.BusyWait, Log: cfg.Log, JavaZone: cfg.JavaZone, JavaPackage: cfg.JavaPackage,
		SeataGo: cfg.SeataGo, GlobalLocks: cfg.GlobalLocks, MaxConns: cfg.MaxConns, Counters: cfg.Counters,
		UndoCompressor: cfg.UndoCompressor, UndoThreshold: cfg.UndoThreshold, TrustedTriggers: cfg.TrustedTriggers,
		CompareChangedOnly: cfg.CompareChangedOnly, Isolation: cfg.Isolation,
		Without: cfg.Without,
	}
}

// asConnector converts a constructor's result to a driver.Connector. After an error it returns a nil interface, rather than
// an interface that holds a nil pointer.
func asConnector[C driver.Connector](connector C, err error) (driver.Connector, error) {
	if err != nil {
		return nil, err
	}
	return connector, nil
}

// dialectAndResourceID returns the dialect and the resource ID, with their defaults applied. For SQLite the default ID is "" here;
// it is derived from the database file later.
func (cfg Config) dialectAndResourceID() (dialect schema.Dialect, id string, err error) {
	dialect, err = cfg.dialect()
	if err != nil {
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
		id = strings.ReplaceAll(id, ",", "|") // a comma separates resource ids on the wire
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

// MySQLResourceID returns the default resource ID for a MySQL DSN, such as "jdbc:mysql://db:3306/shop". This is Java's
// form. It always includes the port, and never credentials or parameters.
func MySQLResourceID(dsn string) (string, error) {
	const remedy = "set Config.ResourceID, in the form jdbc:mysql://host:port/database"
	if dsn == "" {
		return "", errors.New("datasource: neither a DSN nor a ResourceID is given: " + remedy)
	}
	parsed, err := mysql.ParseDSN(dsn)
	if err != nil {
		// err is left out, because it may quote a password
		return "", errors.New("datasource: the DSN is not in the form user:password@tcp(host:port)/database: " + remedy)
	}
	host, port, err := net.SplitHostPort(parsed.Addr)
	if !strings.HasPrefix(parsed.Net, "tcp") || err != nil {
		return "", fmt.Errorf("datasource: the DSN has no host and port (%s): %s", parsed.Net, remedy)
	}
	if parsed.DBName == "" {
		return "", errors.New("datasource: the DSN names no database: put it behind the address, …)/database")
	}
	return "jdbc:mysql://" + net.JoinHostPort(host, port) + "/" + parsed.DBName, nil
}

// PostgreSQLResourceID returns the default resource ID for a PostgreSQL DSN, such as "jdbc:postgresql://db:5432/shop".
// This is Java's form. It always includes the port, and never credentials.
//
// If the DSN has a search_path, it is appended as Java's currentSchema parameter, with "!" in place of commas. Settings
// that the DSN omits come from the same sources as in pgx, such as PGHOST.
func PostgreSQLResourceID(dsn string) (string, error) {
	const remedy = "set Config.ResourceID, in the form jdbc:postgresql://host:port/database"
	if dsn == "" {
		return "", errors.New("datasource: neither a DSN nor a ResourceID is given: " + remedy)
	}
	parsed, err := pgconn.ParseConfig(dsn)
	if err != nil {
		// err is left out, because it may quote a password
		return "", errors.New("datasource: the DSN is not in the form postgres://user:password@host:port/database or host=… dbname=…: " + remedy)
	}
	if strings.HasPrefix(parsed.Host, "/") || parsed.Host == "" {
		return "", errors.New("datasource: the DSN has no host but a socket: " + remedy)
	}
	for _, other := range parsed.Fallbacks {
		if other.Host != parsed.Host || other.Port != parsed.Port {
			return "", errors.New("datasource: the DSN has several hosts, which services may write in any order: " + remedy)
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
//	tx, err := db.BeginTx(datasource.WithGlobalLocks(datasource.AllowLocal(ctx)), nil)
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

// WithoutGlobalLocks returns a context whose work outside of global transactions ignores global locks, even if
// Config.GlobalLocks is set.
func WithoutGlobalLocks(ctx context.Context) context.Context { return at.WithoutGlobalLocks(ctx) }

// InDoubt lists the XA branches that are prepared in db's database and have not been committed or rolled back,
// including branches that other processes prepared. db need not be opened by this package.
//
// Under load the list always has some branches. A branch that stays in it needs an operator. If the coordinator does
// not finish the branch, the operator can do so with the statements in [PreparedBranch].
func InDoubt(ctx context.Context, db *sql.DB, dialect schema.Dialect) ([]PreparedBranch, error) {
	return xa.InDoubt(ctx, db, dialect)
}

// PreparedBranch is an XA branch that the database has prepared, and that has not been committed or rolled back yet.
// [InDoubt] lists such branches. The fields are:
//
//   - XID is the ID of the global transaction, and ID that of the branch.
//   - Commit and Rollback are the SQL statements with which an operator can finish the branch by hand.
type PreparedBranch = xa.PreparedBranch

// CreateUndoTable creates the tables that AT needs, if they are missing. Open does not create them, because a service
// seldom has that privilege. db need not be opened by this package.
func CreateUndoTable(ctx context.Context, db *sql.DB, dialect schema.Dialect) error {
	return at.CreateUndoTable(ctx, db, dialect)
}

// UndoTableDDL returns the statements of CreateUndoTable, for migration tools.
func UndoTableDDL(dialect schema.Dialect) (string, error) { return at.UndoTableDDL(dialect) }
