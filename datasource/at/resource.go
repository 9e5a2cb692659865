package at

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"database/sql/driver"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/rm"
)

// Resource is a database as the coordinator knows it.
type Resource struct {
	cfg   Config
	db    database
	codec undo.Codec
	// compressor packs records that are longer than cfg.UndoThreshold.
	compressor byte
	packer     compress.Pool
	// limit is the most content of a row of undo_log, in bytes; 0 is no limit.
	limit int
	id    string
	// databaseID is what DatabaseID returns.
	databaseID string
	// database is MySQL's current database.
	database string
	// oneByOne: AT's own statements are not sent together.
	oneByOne bool
	// foldsNames: names of MySQL's databases and tables that differ in letter case alone are one.
	foldsNames bool
	// mariaDB: the server keeps schemas in files.
	mariaDB   bool
	tables    *meta.Cache
	functions functions
	// pool holds the connections of phase two, on the same driver.
	pool *sql.DB
	// schemas asks MySQL for them where the application's connection must not, nil elsewhere.
	schemas   *sql.DB
	deleter   *deleter
	rollbacks *attempts
	closed    atomic.Bool
	// undoLog is the table undo_log as phase one names it, undoSchema where PostgreSQL has it.
	undoLog, undoSchema string
	// undoNumber is the column with AUTO_INCREMENT that Seata's older tables on MySQL have, "" without one. Its value is given, so that
	// LAST_INSERT_ID() stays what the program's own INSERT has made it.
	undoNumber string
	// mayUndo: the database's user has all rights on undo_log.
	mayUndo atomic.Bool
	// counts is what connections to MySQL count of an UPDATE: countsChanged or countsFound.
	counts atomic.Uint32
	// dsnCounts is what the DSN asks them to count, 0 if the DSN is not known.
	dsnCounts uint32
	// users is the application's pool, nil if it is not known.
	users atomic.Pointer[sql.DB]
}

var (
	_ rm.Resource    = (*Resource)(nil)
	_ rm.UndoCleaner = (*Resource)(nil)
	_ rm.Closable    = (*Resource)(nil)

	_ rm.DatabaseTeller = (*Resource)(nil)
)

// phaseTwoConns bounds the connections that phase two takes beside the user's, and those that ask for schemas.
const phaseTwoConns = 8

// ID is the resource id.
func (r *Resource) ID() string { return r.id }

// BranchType is AT.
func (r *Resource) BranchType() protocol.BranchType { return protocol.TypeAT }

// Closed reports whether the data source was closed, so that it may be opened again.
func (r *Resource) Closed() bool { return r.closed.Load() }

// Connector opens connections that take part in global transactions. Close it
// after the last of them: database/sql does so in DB.Close.
type Connector struct {
	inner driver.Connector
	res   *Resource

	closing  sync.Once
	closeErr error
}

// Open wraps a driver's connector and registers the database with the
// coordinator. The connector is closed with the result, if it can be. The
// error is ErrNoUndoTable, ErrInMemory, the database's, or the coordinator's.
func Open(ctx context.Context, inner driver.Connector, cfg Config) (*Connector, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &Resource{cfg: cfg, db: databaseOf(cfg.Dialect), tables: meta.New(cfg.Dialect),
		codec: undo.Codec{Zone: cfg.JavaZone, Dialect: cfg.Dialect, Package: cfg.JavaPackage}}
	if r.compressor, err = compress.ByName(cfg.UndoCompressor); err != nil {
		return nil, fmt.Errorf("datasource: UndoCompressor: %w", err)
	}
	if c, ok := inner.(mysqlConnector); ok {
		r.dsnCounts = c.counts
	}
	setup := r.db.restoring // without awaitOthers: a migration that others have committed may wait for the transaction that asks for schemas
	r.pool = sql.OpenDB(phaseTwoConnector{inner, &r.db.restoring})
	r.pool.SetMaxOpenConns(phaseTwoConns)
	if err := r.identify(ctx); err != nil {
		return nil, errors.Join(err, r.pool.Close())
	}
	r.deleter = newDeleter(r.deleteNow)
	r.rollbacks = newAttempts()
	if err := cfg.Coordinator.RegisterResource(ctx, r); err != nil {
		r.deleter.close()
		r.rollbacks.close()
		return nil, errors.Join(fmt.Errorf("register the resource %s: %w", protocol.HideCredentials(r.id), err), r.pool.Close())
	}
	if cfg.Dialect == schema.MySQL && !r.mariaDB {
		r.schemas = sql.OpenDB(struct{ driver.Connector }{phaseTwoConnector{inner, &setup}}) // r.pool closes inner
		r.schemas.SetMaxOpenConns(phaseTwoConns)
		r.schemas.SetMaxIdleConns(phaseTwoConns)
		r.schemas.SetConnMaxIdleTime(time.Minute)
	}
	return &Connector{inner: inner, res: r}, nil
}

// phaseTwoConnector opens the connections of phase two.
type phaseTwoConnector struct {
	driver.Connector
	setup *string
}

func (c phaseTwoConnector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil || *c.setup == "" {
		return inner, err
	}
	own := &conn{inner: inner}
	defer own.statements.close()
	if _, err := (driverSession{own}).Exec(ctx, *c.setup); err != nil {
		return nil, errors.Join(fmt.Errorf("prepare a connection for phase two: %w", err), inner.Close())
	}
	return inner, nil
}

// Close closes the wrapped connector, if it can be.
func (c phaseTwoConnector) Close() error {
	if closer, ok := c.Connector.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

// Resource is what was registered.
func (c *Connector) Resource() *Resource { return c.res }

// Connect opens a connection.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.inner.Connect(ctx)
	if err != nil {
		return nil, err
	}
	own := &conn{inner: inner, res: c.res, postgres: ofPgx(inner), reuses: c.res.cfg.Dialect == schema.SQLite}
	if !c.res.oneByOne {
		own.pipe = pipeOf(inner)
	}
	return wrap.ConnAlike(own, inner), nil
}

// UsedBy sets the pool that holds the connections.
func (c *Connector) UsedBy(db *sql.DB) { c.res.users.Store(db) }

// Driver is the wrapped driver.
func (c *Connector) Driver() driver.Driver { return c.inner.Driver() }

// Close ends phase two here and closes its connections, and with them the wrapped connector. Later phase-two requests
// go to other processes. It returns within seconds even if the database is blocked.
func (c *Connector) Close() error {
	c.closing.Do(func() {
		c.res.closed.Store(true)
		done := make(chan error, 1)
		go func() { done <- c.res.close() }()
		select {
		case c.closeErr = <-done:
		case <-time.After(closeWait): // not every wait can be cancelled: SQLite's busy_timeout, for one
			c.res.cfg.Log.Warn("the database does not answer; the connections of phase two close in the background",
				"resource", protocol.HideCredentials(c.res.id))
		}
	})
	return c.closeErr
}

func (r *Resource) close() (err error) {
	var deleting sync.WaitGroup
	deleting.Go(r.deleter.close) // it may hang, and rollbacks must be cancelled all the same
	r.rollbacks.close()
	deleting.Wait()
	if r.schemas != nil {
		err = r.schemas.Close()
	}
	return errors.Join(err, r.pool.Close())
}

// remedy says how to make the tables.
const remedy = "create the tables with `qiao undo-table`, datasource.CreateUndoTable, or a script of script/client/at/db"

// remedyIncomplete says what to do about a table that is there: what makes the tables leaves it as it is.
const remedyIncomplete = "the table undo_log is there, but lacks columns: add them as `qiao undo-table --print` shows them; " +
	"or, if it is empty, drop it and run `qiao undo-table`"

// remedyRights says what to do where the user may not read the table. MySQL answers so whether it is there or not.
const remedyRights = "grant the user of the data source SELECT, INSERT, UPDATE and DELETE on undo_log, if it is there; otherwise " + remedy

// undoTableThere succeeds where there is an undo table, whatever its columns.
const undoTableThere = "SELECT 1 FROM undo_log WHERE 1 = 0"

// readUndoTable looks whether the undo table has all columns that a record fills.
func readUndoTable(ask func(question string) error) error {
	err := ask("SELECT branch_id, xid, context, rollback_info, log_status, log_created, log_modified FROM undo_log WHERE 1 = 0")
	switch {
	case err == nil:
		return nil
	case wrap.MySQLNumber(err) == mysqlMayNot || wrap.SQLState(err) == postgresMayNot:
		return fmt.Errorf("%w: %w; %s", ErrNoUndoTable, err, remedyRights)
	case ask(undoTableThere) == nil:
		return fmt.Errorf("%w: %w; %s", ErrNoUndoTable, err, remedyIncomplete)
	}
	return fmt.Errorf("%w: %w; %s", ErrNoUndoTable, err, remedy)
}

// withoutUndoTable adds what to do to an error that says that the table is gone, as after a migration that drops the tables it does not know.
func (r *Resource) withoutUndoTable(err error) error {
	if errors.Is(err, meta.ErrNoTable) || sqlerr.NoTable(err) {
		return fmt.Errorf("%w: %w; %s", ErrNoUndoTable, err, remedy)
	}
	return err
}

// identify looks whether the database can take part, and what its name is.
func (r *Resource) identify(ctx context.Context) error {
	if r.cfg.Dialect == schema.MySQL {
		if err := r.chooseSending(ctx); err != nil {
			return err
		}
	}
	s, done, err := borrow(ctx, r.pool)
	if err != nil {
		return fmt.Errorf("connect to the database: %w", err)
	}
	defer done()
	r.id = r.cfg.ResourceID
	switch r.cfg.Dialect {
	case schema.SQLite:
		err = r.identifyFile(ctx, s)
	case schema.PostgreSQL:
		err = r.identifyPostgres(ctx, s)
	default:
		r.awaitOthers(ctx, s)
		err = r.identifyDatabase(ctx, s)
	}
	if err != nil {
		return err
	}
	if err := readUndoTable(func(question string) error { _, err := s.Query(ctx, question); return err }); err != nil {
		return err
	}
	if r.undoLog = "undo_log"; r.cfg.Dialect == schema.PostgreSQL { // a session may change its search_path
		rows, err := s.Query(ctx, `SELECT n.nspname::text FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
			WHERE c.oid = to_regclass('undo_log')::oid`)
		if err != nil {
			return fmt.Errorf("find the schema of undo_log: %w", err)
		}
		r.undoSchema = text(rows[0][0])
		r.undoLog = r.cfg.Dialect.QuoteTable(r.undoSchema, "undo_log")
	}
	r.databaseID = r.findDatabaseID(ctx, s)
	r.limit, err = r.rowLimit(ctx, s)
	return err
}

// awaitOthers has phase two see all that was committed at other nodes of a Galera cluster or a replication group, also where a new primary
// is behind the former one. Otherwise a rollback may find a row as it was before the rollback of a later change, and take it for one that
// it need not restore, or for a dirty one. Other servers do not know the settings.
func (r *Resource) awaitOthers(ctx context.Context, s session) {
	const consistency = "@@group_replication_consistency"
	for _, setting := range []string{
		"wsrep_sync_wait = @@wsrep_sync_wait | 7",
		"group_replication_consistency = IF(" + consistency + " IN ('EVENTUAL', 'BEFORE_ON_PRIMARY_FAILOVER'), " +
			"IF(@@group_replication_single_primary_mode, 'BEFORE_ON_PRIMARY_FAILOVER', 'BEFORE'), " + consistency + ")",
	} {
		if _, err := s.Exec(ctx, "SET "+setting); err == nil {
			r.db.restoring += ", " + setting
		}
	}
}

// DatabaseID implements rm.DatabaseTeller: it is made of what the server says of itself and of undo_log, so that services
// that write the server's address differently have the same.
func (r *Resource) DatabaseID() string { return r.databaseID }

// findDatabaseID asks for what no two databases have in common. A copy of a server's files tells the same of itself as the
// original, but for its host's name (MySQL) or the time of its start (PostgreSQL).
func (r *Resource) findDatabaseID(ctx context.Context, s session) string {
	question := ""
	switch r.cfg.Dialect {
	case schema.MySQL:
		question = "SELECT CONCAT_WS(' ', @@hostname, @@port, @@datadir, table_schema, UNIX_TIMESTAMP(create_time)) FROM information_schema.tables " +
			"WHERE table_schema = DATABASE() AND table_name = 'undo_log' AND create_time IS NOT NULL"
	case schema.PostgreSQL:
		question = "SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), current_database(), current_schema(), to_regclass('undo_log')::oid)"
	default:
		return "" // the name of a file has an id
	}
	rows, err := s.Query(ctx, question)
	if err != nil || len(rows) != 1 { // a proxy, or another database that speaks the language
		return ""
	}
	sum := sha256.Sum256([]byte(text(rows[0][0])))
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

func (r *Resource) identifyDatabase(ctx context.Context, s session) error {
	// ShardingSphere-Proxy answers what begins with DATABASE() by itself, with this column only.
	rows, err := s.Query(ctx, "SELECT @@lower_case_table_names, DATABASE(), VERSION()")
	if err != nil {
		return fmt.Errorf("ask for the current database: %w", err)
	}
	if r.database = text(rows[0][1]); r.database == "" {
		return errors.New("the data source names no database: put it behind the address, …)/database")
	}
	r.foldsNames, r.mariaDB = text(rows[0][0]) != "0", strings.Contains(text(rows[0][2]), "MariaDB")
	rows, err = s.Query(ctx, "SELECT column_name FROM information_schema.columns WHERE table_schema = DATABASE() AND table_name = 'undo_log' "+
		"AND extra LIKE '%auto_increment%' AND data_type = 'bigint' AND column_type NOT LIKE '%unsigned%'")
	if err == nil && len(rows) > 0 {
		r.undoNumber = text(rows[0][0])
	}
	return err
}

// isDatabase tells whether a name in a statement is that of the connection's database.
func (r *Resource) isDatabase(name string) bool {
	return name == r.database || r.foldsNames && strings.EqualFold(name, r.database)
}

// idSafe writes out the comma, which separates resource ids on the wire.
var idSafe = strings.NewReplacer("%", "%25", ",", "%2C")

// identifyFile makes a name of the file's path and the id kept in it: equal
// paths on two hosts, and copies of a file beside it, are different databases.
func (r *Resource) identifyFile(ctx context.Context, s session) error {
	rows, err := s.Query(ctx, "SELECT file FROM pragma_database_list WHERE name = 'main'")
	if err != nil {
		return fmt.Errorf("ask for the database's file: %w", err)
	}
	path := ""
	if len(rows) > 0 {
		path = text(rows[0][0])
	}
	if path == "" {
		return ErrInMemory
	}
	if r.id != "" {
		return nil
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	rows, err = s.Query(ctx, "SELECT id FROM qiao_resource")
	if err != nil {
		return fmt.Errorf("%w: %w; %s", ErrNoUndoTable, err, remedy)
	}
	if len(rows) != 1 || text(rows[0][0]) == "" {
		return fmt.Errorf("%w: the table qiao_resource has %d rows, want one with an id; %s", ErrNoUndoTable, len(rows), remedy)
	}
	r.id = "jdbc:sqlite:" + idSafe.Replace(filepath.ToSlash(path)) + "?id=" + text(rows[0][0])
	return nil
}
