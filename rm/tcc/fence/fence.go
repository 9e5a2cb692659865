package fence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/shardproxy"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// DefaultTable is the name that Apache Seata gives the fence table.
const DefaultTable = "tcc_fence_log"

// Errors of a fence. Match them with errors.Is.
var (
	// ErrSuspended means that the branch has been tried or cancelled before, so its try must not run (again). The
	// transaction is rolling back. From [Fence.Step], it means that the step's compensation has already arrived.
	ErrSuspended = errors.New("the fence already has a record of the branch")
	// ErrNotTried means that confirm found no record of a try. The confirm may use a different database than the
	// try did, or a failover may have lost the try. The confirm can be retried.
	ErrNotTried = errors.New("the fence has no record of a try")
	// ErrContradiction means that a confirm arrived for a canceled branch, or a cancel for a confirmed branch. A retry
	// cannot fix that, so an operator must intervene.
	ErrContradiction = errors.New("the branch has already ended the other way")
)

// status is the state of a branch, as stored in the status column of the fence table. A try records tried, which a
// confirm changes to committed and a cancel to rolledBack. A cancel that finds no record inserts suspended, which
// blocks a late try.
type status int

const (
	absent     status = 0 // no record; never stored
	tried      status = 1
	committed  status = 2
	rolledBack status = 3
	suspended  status = 4
)

func (s status) String() string {
	names := []string{"absent", "tried", "committed", "rolled back", "suspended"}
	if s < 0 || int(s) >= len(names) {
		return fmt.Sprintf("status %d", int(s))
	}
	return names[s]
}

// timeFormat is the format of the table's timestamps, which are in UTC. MySQL and PostgreSQL can parse it, and it sorts
// correctly as text on SQLite.
const timeFormat = "2006-01-02 15:04:05.000"

// Fence manages the fence table of one database. The table has one record for each branch. Fence writes that record in
// the same local transaction as the action's changes, so that each phase takes effect at most once and in the right
// order. It is safe for concurrent use.
type Fence struct {
	pool  *ownsql.Pool
	table string
	// proxyChecked is set by the first try, which checks whether the database is behind a sharding proxy. New cannot
	// make that check, because it has no context.
	proxyChecked atomic.Bool
	// sharded is set by NewSharded, and shardKey by Shard.
	sharded  bool
	shardKey any
	calls    *callNames
}

// callNames lists the names of the compensable calls that GuardCall has wrapped, for CleanCalls. A fence and its shards
// share one list. The pointer is nil in the zero Fence.
type callNames struct {
	mu    sync.Mutex
	names []any
}

func (c *callNames) add(name string) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.names = append(c.names, name)
}

func (c *callNames) all() []any {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.names)
}

var tableNamePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)?$`)

// New returns a fence that uses the given table, or DefaultTable if table is empty. The table must exist (see
// script/client/tcc/db). db should connect to the database directly; behind the sharding proxy Arana, use NewSharded.
// db may be an AT or XA data source: the fence keeps its local transactions out of the global transaction.
func New(db *sql.DB, table string) (*Fence, error) {
	if table == "" {
		table = DefaultTable
	}
	if !tableNamePattern.MatchString(table) {
		return nil, fmt.Errorf("fence table %q: want a plain name of letters, digits and _, with a schema before a dot at most", table)
	}
	return &Fence{pool: &ownsql.Pool{DB: db}, table: table, calls: new(callNames)}, nil
}

// NewPostgreSQL is like New, for a PostgreSQL database. It works with any driver.
func NewPostgreSQL(db *sql.DB, table string) (*Fence, error) {
	f, err := New(db, table)
	if err != nil {
		return nil, err
	}
	f.pool.Dialect = ownsql.PostgreSQL
	return f, nil
}

// rebind converts a statement's placeholders to the database's syntax. In the input, "@" stands for a timestamp and "?"
// for any other value. A valid table name contains neither character.
func (f *Fence) rebind(statement string) string {
	if f.pool.Dialect != ownsql.PostgreSQL {
		return strings.ReplaceAll(statement, "@", "?")
	}
	// In some modes, drivers send a string parameter with the type text, which PostgreSQL does not accept as a
	// timestamp.
	return f.pool.Rebind(strings.ReplaceAll(statement, "@", "CAST(CAST(? AS text) AS timestamp)"))
}

// Try runs fn in a local transaction that also records the branch as tried, and commits it. It returns ErrSuspended
// without running fn if the branch was tried or canceled before.
//
// After any error, the branch must be cancelled. The local commit may or may not have happened, and Cancel
// finds that out from the record.
func (f *Fence) Try(ctx context.Context, b rm.Branch, fn func(tx *sql.Tx) error) error {
	fnStarted := false
	existing, err := f.try(ctx, b, func(tx *sql.Tx) error {
		fnStarted = true
		defer sqlctx.MarkTry(tx)()
		return fn(tx)
	})
	switch {
	case err == nil:
		return nil
	case !fnStarted && errors.Is(context.Cause(ctx), action.ErrRolledBack):
		// The cancel arrived before fn could start, and canceled ctx.
		return fmt.Errorf("try of branch %d of %s: %w, or gets one: its cancel has come: %w", b.ID, b.XID, ErrSuspended, err)
	case existing != absent:
		return fmt.Errorf("try of branch %d of %s: %w: %s", b.ID, b.XID, ErrSuspended, existing)
	}
	return fmt.Errorf("try of branch %d of %s: %w", b.ID, b.XID, err)
}

// try inserts the branch's record and runs fn, in one local transaction. If the insert fails and the branch already has
// a record, try returns that record's status together with the error.
func (f *Fence) try(ctx context.Context, b rm.Branch, fn func(tx *sql.Tx) error) (existing status, err error) {
	// The first try warns if the database is behind a sharding proxy. PostgreSQL needs no check: its only known
	// sharding proxy rejects the fence's statements.
	if f.pool.Dialect != ownsql.PostgreSQL && !f.sharded && !f.proxyChecked.Swap(true) {
		shardproxy.Warn(withoutGlobalTx(ctx), f.pool.DB, false /* postgres */, f.table)
	}
	insertFailed := false
	err = f.inTx(ctx, b, func(tx *sql.Tx) error {
		if err := f.insert(ctx, tx, b, tried); err != nil {
			insertFailed = true
			return err
		}
		return fn(tx)
	})
	if insertFailed {
		existing, _ = f.readStatus(ctx, b) // if the read fails too, the caller reports the insert's error
	}
	return existing, err
}

// Confirm runs fn in a local transaction that also records the branch as committed. If the branch is already confirmed,
// it returns nil without running fn. It returns ErrNotTried if the branch has no record. If the branch was canceled, it
// returns ErrContradiction, marked as tcc.Unretryable.
func (f *Fence) Confirm(ctx context.Context, b rm.Branch, fn func(tx *sql.Tx) error) error {
	found, err := f.finishBranch(ctx, b, committed, fn)
	if err != nil {
		return fmt.Errorf("confirm of branch %d of %s: %w", b.ID, b.XID, err)
	}
	if found {
		return nil
	}
	if err := f.checkAlreadyConfirmed(ctx, b); err != nil {
		return fmt.Errorf("confirm of branch %d of %s: %w", b.ID, b.XID, err)
	}
	return nil
}

// checkAlreadyConfirmed determines the result of a confirm that found no record with the status tried. It returns nil if the branch
// was already confirmed, and otherwise an error that explains why it cannot be confirmed.
func (f *Fence) checkAlreadyConfirmed(ctx context.Context, b rm.Branch) error {
	s, err := f.readStatus(ctx, b)
	switch {
	case err != nil:
		return err
	case s == committed:
		return nil
	case s == rolledBack, s == suspended:
		return tcc.Unretryable(fmt.Errorf("%w: %s", ErrContradiction, s))
	}
	return ErrNotTried
}

// Cancel runs fn in a local transaction that also records the branch as rolled back. If the branch is already canceled,
// it returns nil without running fn. If the branch has no record, Cancel does not run fn, but inserts a record that
// blocks a late try. If the branch was confirmed, it returns ErrContradiction, marked as tcc.Unretryable.
func (f *Fence) Cancel(ctx context.Context, b rm.Branch, fn func(tx *sql.Tx) error) error {
	if err := f.cancel(ctx, b, fn); err != nil {
		return fmt.Errorf("cancel of branch %d of %s: %w", b.ID, b.XID, err)
	}
	return nil
}

func (f *Fence) cancel(ctx context.Context, b rm.Branch, fn func(tx *sql.Tx) error) error {
	s, err := f.readStatus(ctx, b)
	if err != nil {
		return err
	}
	if s == absent {
		// No try has been recorded, so insert a record that blocks a late try. Truncate the action's name, because the
		// try may have failed for the very reason that the name does not fit into the table.
		b.ResourceID = fmt.Sprintf("%.64s", b.ResourceID)
		err := f.inTx(ctx, b, func(tx *sql.Tx) error { return f.insert(ctx, tx, b, suspended) })
		if err == nil {
			return nil
		}
		// A try that was under way may have committed meanwhile.
		var readErr error
		s, readErr = f.readStatus(ctx, b)
		if readErr != nil || s == absent {
			return errors.Join(err, readErr)
		}
	}
	switch s {
	case rolledBack, suspended:
		return nil
	case committed:
		return tcc.Unretryable(fmt.Errorf("%w: %s", ErrContradiction, s))
	}
	found, err := f.finishBranch(ctx, b, rolledBack, fn)
	if err != nil {
		return err
	}
	if !found {
		return errConcurrentEnd
	}
	return nil
}

// finishBranch changes the branch's status from tried to s and runs fn, in one local transaction. If the branch has no
// record with the status tried, finishBranch returns found == false, and neither runs fn nor commits.
func (f *Fence) finishBranch(ctx context.Context, b rm.Branch, s status, fn func(tx *sql.Tx) error) (found bool, err error) {
	err = f.inTx(ctx, b, func(tx *sql.Tx) error {
		where, key := f.recordCondition(b)
		result, err := tx.ExecContext(sqlctx.Bookkeeping(ctx),
			f.rebind("UPDATE "+f.table+" SET status = ?, gmt_modified = @ WHERE "+where+" AND status = ?"),
			slices.Concat([]any{s, nowTimestamp()}, key, []any{tried})...)
		if err != nil {
			return fmt.Errorf("update of the fence record: %w", withMissingTableAdvice(err))
		}
		updated, err := result.RowsAffected()
		if err != nil {
			return err
		}
		if updated == 0 {
			return errUnchanged
		}
		found = true
		return fn(tx)
	})
	if !found && errors.Is(err, errUnchanged) {
		err = nil
	}
	return found, err
}

// errConcurrentEnd means that another call changed the record between cancel's read and its update.
var errConcurrentEnd = errors.New("another order is ending the branch at this moment; repeat this order")

// errUnchanged makes inTx roll back when the UPDATE in finishBranch matched no record. It is never returned to the
// user.
var errUnchanged = errors.New("nothing to change")

// withMissingTableAdvice adds advice on creating the fence table to err, if err says that the table does not exist.
func withMissingTableAdvice(err error) error {
	if sqlerr.NoTable(err) {
		return fmt.Errorf("%w; create the table with `qiao fence-table`, fence.CreateTable or a script of script/client/tcc/db", err)
	}
	return err
}

func (f *Fence) insert(ctx context.Context, tx *sql.Tx, b rm.Branch, s status) error {
	at := nowTimestamp()
	columns := "xid, branch_id, action_name, status, gmt_create, gmt_modified"
	values := "?, ?, ?, ?, @, @"
	args := []any{b.XID, b.ID, b.ResourceID, s, at, at}
	if f.sharded {
		columns += ", " + shardColumn
		values += ", ?"
		args = append(args, f.shardKey)
	}
	_, err := tx.ExecContext(sqlctx.Bookkeeping(ctx), f.rebind("INSERT INTO "+f.table+" ("+columns+") VALUES ("+values+")"), args...)
	if err != nil {
		return fmt.Errorf("insert of the fence record: %w", withMissingTableAdvice(err))
	}
	return nil
}

// recordCondition returns the condition that selects a branch's record, with its arguments.
func (f *Fence) recordCondition(b rm.Branch) (where string, args []any) {
	if f.sharded {
		return "xid = ? AND branch_id = ? AND " + shardColumn + " = ?", []any{b.XID, b.ID, f.shardKey}
	}
	return "xid = ? AND branch_id = ?", []any{b.XID, b.ID}
}

// readStatus reads the branch's committed status.
func (f *Fence) readStatus(ctx context.Context, b rm.Branch) (status, error) {
	var s status
	if err := f.readColumn(ctx, b, "status", &s); err != nil {
		return absent, err
	}
	return s, nil
}

// readColumn scans one column of the branch's committed record into dest. It leaves dest unchanged if there is no record.
func (f *Fence) readColumn(ctx context.Context, b rm.Branch, column string, dest any) error {
	where, key := f.recordCondition(b)
	query := f.rebind("SELECT " + column + " FROM " + f.table + " WHERE " + where)
	var err error
	if f.sharded { // only a transaction stays on the connection that beginOnShard has tested
		err = f.inTx(ctx, b, func(tx *sql.Tx) error { return ignoreNoRows(tx.QueryRowContext(ctx, query, key...).Scan(dest)) })
	} else {
		err = ignoreNoRows(f.pool.ScanRow(withoutGlobalTx(ctx), query, key, dest))
	}
	if err != nil {
		return fmt.Errorf("look at the fence record: %w", withMissingTableAdvice(err))
	}
	return nil
}

func ignoreNoRows(err error) error {
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	return err
}

// inTx runs fn in a local transaction that is outside of the global transaction. It commits if fn returns nil, and
// rolls back if fn fails or panics.
func (f *Fence) inTx(ctx context.Context, b rm.Branch, fn func(tx *sql.Tx) error) error {
	// The local transaction works on behalf of the global transaction, the owner, so
	// that the owner's own global row locks do not block it.
	owner := b.XID
	if strings.HasPrefix(b.XID, stepPrefix) { // a saga step's record has no real XID: the saga's global transaction, if any, is in ctx
		owner = xid.Owner(ctx)
	}
	tx, err := f.begin(xid.Settling(sqlctx.Callback(ctx), owner))
	if err != nil {
		return fmt.Errorf("begin a local transaction: %w", err)
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	if err := fn(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("commit of the local transaction: %w", err)
	}
	return nil
}

func (f *Fence) begin(ctx context.Context) (*sql.Tx, error) {
	if f.sharded {
		return f.beginOnShard(ctx)
	}
	return f.pool.DB.BeginTx(ctx, nil)
}

// withoutGlobalTx returns a context without the global transaction. The action's cancel undoes the work done under the fence,
// so an AT or XA data source must not see the global transaction and undo that work a second time.
func withoutGlobalTx(ctx context.Context) context.Context { return xid.Settling(ctx, xid.Owner(ctx)) }

func nowTimestamp() string { return time.Now().UTC().Format(timeFormat) }
