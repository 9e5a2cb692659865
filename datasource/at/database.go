package at

import (
	"context"
	"database/sql/driver"
	"errors"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// database is what differs between the databases beyond the text of SQL.
type database struct {
	// rowLocks: local transactions lock rows; else they lock everything.
	rowLocks bool
	// returns: the database answers a statement with the rows that it changed.
	returns bool
	// begin is the text that begins a transaction which will write.
	begin string
	// lenient is run when an undo has begun, "" where nothing is needed: rows
	// that refer to each other are put back one by one.
	lenient string
	// restoring is run on each connection of phase two, "" where nothing is
	// needed: a row goes back as it was, even if it could not be written anew.
	restoring string
	// now is the expression for undo_log's times, ago for the time so many
	// seconds before it.
	now, ago string
	// largestPacket is the expression for the longest statement that the server
	// takes, in bytes; "" where no record is too long for a row.
	largestPacket string
	// statementOnly tells an error that failed one statement and left the
	// transaction as it was.
	statementOnly func(error) bool
	// mendable tells an error after which ROLLBACK TO a savepoint makes the
	// transaction one that can be committed again.
	mendable func(error) bool
	// commitFailed tells an error of COMMIT after which nothing can have been
	// committed.
	commitFailed func(error) bool
	// rollbackTells: ROLLBACK fails if there is no transaction any more, so that one which succeeds has undone it.
	rollbackTells bool
	// deadlock tells that the transaction and others were in each other's way, so
	// that the database rolled it back: it may be tried again.
	deadlock func(error) bool
	// duplicate tells the violation of a unique key.
	duplicate func(error) bool
	// constraint tells the violation of a unique or foreign key.
	constraint func(error) bool
	// attempt runs a statement after whose failure the transaction goes on.
	attempt func(ctx context.Context, s session, statement string, args []any) error
	// busy tells that another connection holds the database's write lock.
	busy func(error) bool
	// noColumn tells that a statement names a column which is not there, or has another type than when it was prepared.
	noColumn func(error) bool
}

func databaseOf(d schema.Dialect) database {
	if d == schema.PostgreSQL {
		return postgresDatabase()
	}
	if d == schema.SQLite {
		return database{
			begin: "BEGIN IMMEDIATE", lenient: "PRAGMA defer_foreign_keys = 1", now: "strftime('%Y-%m-%d %H:%M:%f', 'now')",
			ago:           "strftime('%Y-%m-%d %H:%M:%f', 'now', '-' || ? || ' seconds')",
			statementOnly: sqliteStatementOnly,
			mendable:      func(error) bool { return false },
			commitFailed:  func(error) bool { return false },
			rollbackTells: true,
			deadlock:      func(error) bool { return false },
			duplicate:     func(err error) bool { return sqliteCode(err) == sqliteConstraint },
			constraint:    func(err error) bool { return sqliteCode(err) == sqliteConstraint },
			attempt:       execute,
			busy:          sqliteBusyOrLocked,
			noColumn:      func(error) bool { return false }, // what is known of its tables is never old
		}
	}
	return database{
		rowLocks: true, begin: "START TRANSACTION", restoring: mysqlRestoring, now: "NOW(6)", ago: "NOW(6) - INTERVAL ? SECOND",
		largestPacket: "@@max_allowed_packet",
		statementOnly: mysqlStatementOnly,
		mendable:      func(error) bool { return false },
		commitFailed:  mysqlCommitFailed,
		deadlock:      mysqlRaced,
		duplicate:     sqlerr.Duplicate,
		constraint:    mysqlConstraint,
		attempt:       execute,
		busy:          func(error) bool { return false },
		noColumn:      func(err error) bool { return wrap.MySQLNumber(err) == mysqlNoColumn },
	}
}

// execute is the attempt of a database in which a failed statement leaves the
// transaction as it was.
func execute(ctx context.Context, s session, statement string, args []any) error {
	_, err := s.Exec(ctx, statement, args...)
	return err
}

// mysqlRestoring makes a session that takes every character and, whatever the
// DSN says, one sql_mode: zero keeps its place in an AUTO_INCREMENT column, and
// dates such as 0000-00-00 can be written back.
const mysqlRestoring = "SET character_set_client = utf8mb4, character_set_connection = utf8mb4, character_set_results = utf8mb4, " +
	"sql_mode = " + mysqlStrict + ", sql_select_limit = 9223372036854775807"

// The sql_mode of such a session, and the one that writes what an ENUM shows for an invalid value.
const (
	mysqlStrict  = "'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"
	mysqlInvalid = "'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"
)

// Numbers of MySQL's errors.
const (
	mysqlNoColumn    = 1054
	mysqlDuplicate   = 1062
	mysqlMayNot      = 1142
	mysqlTruncated   = 1265
	mysqlNoParent    = 1452
	mysqlHasChildren = 1451
	// The same, for a user who may not see the other table.
	mysqlNoParentHidden    = 1216
	mysqlHasChildrenHidden = 1217

	mysqlLockTimeout = 1205
	mysqlLocksFull   = 1206
	mysqlDeadlock    = 1213
	// MariaDB's innodb_snapshot_isolation: another transaction has changed the row since this one's snapshot.
	mysqlRowChanged = 1020
	// MySQL: a migration has changed the table since this transaction's snapshot.
	mysqlTableChanged = 1412
)

func mysqlConstraint(err error) bool {
	switch wrap.MySQLNumber(err) {
	case mysqlDuplicate, mysqlNoParent, mysqlHasChildren, mysqlNoParentHidden, mysqlHasChildrenHidden:
		return true
	}
	return false
}

// mysqlStatementOnly: InnoDB rolls the whole transaction back after a deadlock and the like, and perhaps after a lock time-out.
func mysqlStatementOnly(err error) bool {
	switch wrap.MySQLNumber(err) {
	case 0, mysqlLockTimeout, mysqlLocksFull, mysqlDeadlock, mysqlRowChanged:
		return false
	}
	return true
}

// mysqlRaced: others were in the way of the transaction, which can only begin anew.
func mysqlRaced(err error) bool {
	n := wrap.MySQLNumber(err)
	return n == mysqlDeadlock || n == mysqlRowChanged || n == mysqlTableChanged
}

// mysqlCommitFailed: the server refused, or the driver wrote nothing.
func mysqlCommitFailed(err error) bool {
	return wrap.RefusedByMySQL(err) || errors.Is(err, driver.ErrBadConn)
}

// SQLite's primary result codes.
const (
	sqliteError      = 1
	sqliteBusy       = 5
	sqliteLocked     = 6
	sqliteTooBig     = 18
	sqliteConstraint = 19
	sqliteMismatch   = 20
	sqliteRange      = 25
)

// sqliteCode is the primary result code of an error of any of the drivers that
// tell it by a method; 0 for other errors.
func sqliteCode(err error) int { return sqlerr.SQLiteCode(err) & 0xff }

func sqliteStatementOnly(err error) bool {
	switch sqliteCode(err) {
	case sqliteError, sqliteTooBig, sqliteConstraint, sqliteMismatch, sqliteRange:
		return true
	}
	return false
}

func sqliteBusyOrLocked(err error) bool {
	switch sqliteCode(err) {
	case sqliteBusy, sqliteLocked:
		return true
	case 0: // a driver without codes
		return err != nil && strings.Contains(err.Error(), "database is locked")
	}
	return false
}

// sqliteTx is a transaction begun with BEGIN IMMEDIATE, which takes the write
// lock at once: a transaction that reads first and writes later cannot wait
// for it.
type sqliteTx struct {
	res     *Resource
	session session
}

// Commit waits for readers of the old content, if any.
func (t sqliteTx) Commit() error {
	ctx, cancel := context.WithTimeout(context.Background(), t.res.cfg.BusyWait+cleanupWait)
	defer cancel()
	return t.res.awaitFile(ctx, func() error {
		_, err := t.session.Exec(ctx, "COMMIT")
		return err
	})
}

func (t sqliteTx) Rollback() error {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupWait)
	defer cancel()
	_, err := t.session.Exec(ctx, "ROLLBACK")
	return err
}

// awaitFile repeats work while another connection holds the file.
func (r *Resource) awaitFile(ctx context.Context, work func() error) error {
	return r.poll(ctx, r.cfg.BusyWait, "the SQLite file, which another connection writes", r.db.busy, func(time.Duration) error { return work() })
}
