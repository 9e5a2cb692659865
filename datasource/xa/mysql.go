package xa

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// MySQL error numbers.
const (
	mysqlNotFound    = 1397 // XAER_NOTA
	mysqlWrongState  = 1399 // XAER_RMFAIL
	mysqlOutside     = 1400 // XAER_OUTSIDE
	mysqlRolledBack  = 1402 // XA_RBROLLBACK
	mysqlOverflow    = 1690
	mysqlReadOnly    = 1792
	mysqlLockTimeout = 1205
	mysqlNoTable     = 1146
	mysqlDeadlock    = 1213
)

// mysqlDatabase implements database for MySQL and MariaDB. Its fields are set by check.
type mysqlDatabase struct {
	mariaDB bool
	// detaches is true if XA PREPARE detaches the branch from its session (xa_detach_on_prepare).
	detaches bool
	// hasDataLockWaits is true if lock waits are listed in performance_schema, as in MySQL 8.
	hasDataLockWaits bool
	// canFlushLog is true if the user has the privilege to flush InnoDB's log.
	canFlushLog bool
	// logDelay is the longest time until the server flushes InnoDB's log by itself.
	logDelay time.Duration
	// replicated is true if the server may have replicas, and so a failover is possible.
	replicated bool
}

var _ database = (*mysqlDatabase)(nil)

func (d *mysqlDatabase) check(ctx context.Context, s querier) error {
	version, err := queryValue(ctx, s, "SELECT VERSION()")
	if err != nil {
		return fmt.Errorf("ask for the server's version: %w", err)
	}
	d.mariaDB = strings.Contains(version, "MariaDB")
	d.hasDataLockWaits = !d.mariaDB && !isOlderVersion(version, "8.0.0")
	if minimum := d.minimumVersion(); isOlderVersion(version, minimum) {
		return fmt.Errorf("%w: the server is %s, which forgets a prepared branch when its session ends: XA needs MySQL 5.7.7 or MariaDB 10.5 at least", ErrNotSupported, version)
	}

	rows, err := s.query(ctx, "SHOW VARIABLES LIKE 'xa_detach_on_prepare'")
	if err != nil {
		return fmt.Errorf("ask for xa_detach_on_prepare: %w", err)
	}
	d.detaches = len(rows) == 1 && strings.EqualFold(text(rows[0][1]), "ON")

	seconds, err := queryInt(ctx, s, "SELECT @@innodb_flush_log_at_timeout")
	if err != nil {
		return fmt.Errorf("ask for innodb_flush_log_at_timeout: %w", err)
	}
	d.logDelay = time.Duration(seconds)*time.Second + logSlack
	d.canFlushLog = s.exec(ctx, flushLog) == nil

	logBin, err := queryInt(ctx, s, "SELECT @@log_bin")
	if err != nil {
		return fmt.Errorf("ask for log_bin: %w", err)
	}
	// Aurora's replicas share the primary's storage, and need no binary log.
	aurora, err := s.query(ctx, "SHOW VARIABLES LIKE 'aurora_version'")
	if err != nil {
		return fmt.Errorf("ask for aurora_version: %w", err)
	}
	d.replicated = logBin != 0 || len(aurora) > 0

	if _, err := d.listPrepared(ctx, s); err != nil { // Check that the user may run XA RECOVER.
		return fmt.Errorf("%w: XA RECOVER: %w; grant the user XA_RECOVER_ADMIN", ErrNotSupported, err)
	}
	if err := checkSinglePrimary(ctx, s); err != nil {
		return err
	}
	return checkGalera(ctx, s)
}

// minimumVersion returns the oldest server version that keeps a prepared branch after its session ends.
func (d *mysqlDatabase) minimumVersion() string {
	if d.mariaDB {
		return "10.5.0"
	}
	return "5.7.7"
}

// isOlderVersion reports whether version, such as "10.11.6-MariaDB-1", is lower than minimum.
func isOlderVersion(version, minimum string) bool {
	version, _, _ = strings.Cut(version, "-")
	have := strings.Split(version, ".")
	want := strings.Split(minimum, ".")
	for i := range want {
		havePart := 0
		if i < len(have) {
			havePart, _ = strconv.Atoi(have[i])
		}
		wantPart, _ := strconv.Atoi(want[i])
		if havePart != wantPart {
			return havePart < wantPart
		}
	}
	return false
}

func (d *mysqlDatabase) staysAttached() bool { return !d.detaches }

// onPrimary is appended to queries about the server or its sessions. There it locks nothing, but keeps proxies from
// routing the query to a replica.
const onPrimary = " FOR UPDATE"

// identifySession returns the identity of the session, including the server's start time. It uses a single statement, in which
// the current time and the uptime refer to the same instant. Their difference is then the start time, even if the
// server's clock has been changed since.
func (d *mysqlDatabase) identifySession(ctx context.Context, s querier) (sessionID, error) {
	status := "performance_schema.global_status"
	if d.mariaDB {
		status = "information_schema.global_status"
	}
	rows, err := s.query(ctx, "SELECT CONNECTION_ID(), CONCAT(@@hostname, ':', @@port), CURRENT_USER(), "+isReadOnly+", "+
		"(SELECT CAST(UNIX_TIMESTAMP() - variable_value AS SIGNED) FROM "+status+" WHERE variable_name = 'Uptime')"+onPrimary)
	if err != nil {
		return sessionID{}, err
	}
	if len(rows) != 1 || len(rows[0]) != 5 || rows[0][4] == nil {
		return sessionID{}, errors.New("the server does not report its sessions and its uptime; if there is a proxy that answers for it, connect to the database itself")
	}
	p := sessionID{Server: text(rows[0][1]), User: text(rows[0][2]), ReadOnly: text(rows[0][3]) == "1"}
	p.Session, err = strconv.ParseInt(text(rows[0][0]), 10, 64)
	if err != nil {
		return sessionID{}, err
	}
	p.Since, err = strconv.ParseInt(text(rows[0][4]), 10, 64)
	return p, err
}

// findSession reports whether session p still exists. If the server's start time has changed, the server was restarted,
// which ended all sessions. Otherwise the process list decides. It shows only sessions of the same user on the same
// server, so the result is presenceUnknown if either differs.
func (d *mysqlDatabase) findSession(ctx context.Context, s querier, p sessionID) (sessionPresence, error) {
	current, err := d.identifySession(ctx, s)
	switch {
	case err != nil:
		return presenceUnknown, err
	case current.Server != p.Server || current.User != p.User:
		return presenceUnknown, nil
	case current.Since != p.Since:
		return sessionGone, nil
	}
	count, err := queryInt(ctx, s, fmt.Sprintf("SELECT (SELECT COUNT(*) FROM information_schema.processlist WHERE id = %d)", p.Session)+onPrimary)
	return presenceOf(count), err
}

// isReleased reports whether another session can safely finish branch n while its session p exists.
//
// XA PREPARE makes the branch visible to other sessions a moment before InnoDB detaches it. If another session finishes
// the branch in between, the server forgets the branch, but InnoDB keeps its locks until a restart. So XA RECOVER must
// list the branch, and after that session p must be seen outside XA PREPARE.
func (d *mysqlDatabase) isReleased(ctx context.Context, s querier, n branchName, p sessionID) (bool, error) {
	if d.staysAttached() {
		return false, nil
	}
	names, err := d.listPrepared(ctx, s) // XA RECOVER
	if err != nil {
		return false, err
	}
	if !slices.Contains(names, n) {
		if !p.ReadOnly { // a branch's absence proves nothing on a former primary
			err = d.checkWritable(ctx, s)
		}
		return false, err
	}
	// The statement is written in hexadecimal, so that this query does not match itself.
	preparing, err := queryInt(ctx, s, fmt.Sprintf(
		"SELECT (SELECT COUNT(*) FROM information_schema.processlist WHERE id = %d AND LOCATE(X'%x', info) > 0)",
		p.Session, prepareStatement(n))+onPrimary)
	return preparing == 0, err
}

func (d *mysqlDatabase) beginUnnamed(context.Context, querier, driver.TxOptions) (bool, error) {
	return false, nil
}

func (d *mysqlDatabase) start(ctx context.Context, s querier, n branchName, opts driver.TxOptions) error {
	if opts.Isolation != 0 {
		level := sql.IsolationLevel(opts.Isolation)
		switch level {
		case sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable:
		default:
			return fmt.Errorf("MySQL has no isolation level %s", level)
		}
		if err := s.exec(ctx, "SET TRANSACTION ISOLATION LEVEL "+level.String()); err != nil {
			return err
		}
	}
	return s.exec(ctx, startStatement(n))
}

func startStatement(n branchName) string { return "XA START " + n.text(schema.MySQL) }
func endStatement(n branchName) string   { return "XA END " + n.text(schema.MySQL) }

// prepareStatement returns the exact text with which a branch is prepared.
// isReleased searches the process list for the same text.
func prepareStatement(n branchName) string { return "XA PREPARE " + n.text(schema.MySQL) }

// prepare ends and prepares the branch. It never returns prepareReadOnly, because the server also prepares a branch
// that wrote nothing.
//
// Unlike COMMIT, XA PREPARE succeeds on a server that became read-only during the
// transaction. The new primary may then lack the branch, so prepare checks
// afterwards that the server is writable.
func (d *mysqlDatabase) prepare(ctx context.Context, s *session, n branchName, id *sessionID) (prepareResult, error) {
	if s.scripter != nil { // The session can send all these statements in one round trip, as a script.
		return d.prepareByScript(ctx, s, n, id)
	}
	if err := s.exec(ctx, endStatement(n)); err != nil {
		return prepareRefused, err
	}
	err := s.exec(ctx, prepareStatement(n))
	switch {
	case err == nil:
		return classifyPrepare(id, d.checkWritable(ctx, s))
	case wrap.RefusedByMySQL(err):
		return prepareRefused, err
	}
	return prepareUnknown, err
}

// classifyPrepare returns the outcome of an XA PREPARE that was not refused. err is nil if the server was seen to be
// writable afterwards.
//
// A read-only server is accepted if it was already known to be read-only, since the branch then has no writes to lose.
// In other cases of error the outcome is unknown.
func classifyPrepare(id *sessionID, err error) (prepareResult, error) {
	switch {
	case err == nil:
		id.ReadOnly = false
		return prepareDone, nil
	case id.ReadOnly && errors.Is(err, errReadOnly):
		return prepareDone, nil
	}
	return prepareUnknown, err
}

func (d *mysqlDatabase) rollback(ctx context.Context, s *session, n branchName) error {
	if s.scripter != nil {
		s.scripter.Unbind(ctx) // Clear the user variables in which earlier statements have passed their arguments.
	}
	// Ignore a server error here: the branch has already ended if XA PREPARE was refused, or it may be marked for
	// rollback.
	if err := s.exec(ctx, endStatement(n)); err != nil && wrap.MySQLNumber(err) == 0 {
		return err
	}
	return s.exec(ctx, "XA ROLLBACK "+n.text(schema.MySQL))
}

// finish commits or rolls back a prepared branch, and checks that the server is the primary. A branch that was prepared
// on a read-only server needs no such check.
//
// MySQL also finishes a branch on a read-only replica, but only on that replica, so
// the check runs before and after. MariaDB refuses to finish a branch on a replica,
// and needs neither check. However, a replica that has not received the branch yet
// reports it as not found, so that result is checked on both servers.
func (d *mysqlDatabase) finish(ctx context.Context, s querier, n branchName, from sessionID, commit bool) error {
	if from.ReadOnly {
		return d.sendFinish(ctx, s, n, commit)
	}
	if commit && d.replicated && !d.mariaDB { // Try to send XA COMMIT and both checks in one round trip.
		if err := d.commitByScript(ctx, s, n); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	if !d.mariaDB {
		if err := d.checkWritable(ctx, s); err != nil {
			return err
		}
	}
	err := d.sendFinish(ctx, s, n, commit)
	needsCheck := (err == nil && !d.mariaDB) || errors.Is(err, errNotFound)
	if needsCheck {
		if checkErr := d.checkWritable(ctx, s); checkErr != nil {
			return checkErr
		}
	}
	return err
}

// isReadOnly is an SQL expression that is 1 on a replica, and on a primary during a switchover. It handles newer
// versions of MariaDB, where read_only is a string, and Aurora's readers, which may set only innodb_read_only.
const isReadOnly = "(CAST(@@read_only AS CHAR) NOT IN ('0', 'OFF') OR @@innodb_read_only)"

const readOnlyQuery = "SELECT " + isReadOnly + onPrimary

// checkWritable returns errReadOnly if the server is not the primary. It skips the query on a server without replicas,
// where no failover is possible.
func (d *mysqlDatabase) checkWritable(ctx context.Context, s querier) error {
	if !d.replicated {
		return nil
	}
	readOnly, err := queryInt(ctx, s, readOnlyQuery)
	if err != nil {
		return fmt.Errorf("check whether the server is read-only: %w", err)
	}
	if readOnly != 0 {
		return errReadOnly
	}
	return nil
}

// sendFinish sends XA COMMIT or XA ROLLBACK, and makes a rollback durable.
//
// MariaDB rolls back a prepared branch that wrote nothing when its session ends, and then returns XA_RBROLLBACK for XA
// COMMIT. That counts as success.
func (d *mysqlDatabase) sendFinish(ctx context.Context, s querier, n branchName, commit bool) error {
	verb := "XA ROLLBACK "
	if commit {
		verb = "XA COMMIT "
	}
	err := s.exec(ctx, verb+n.text(schema.MySQL))
	number := wrap.MySQLNumber(err)
	switch {
	case number == mysqlNotFound:
		return errNotFound
	case number == mysqlRolledBack && (!commit || d.mariaDB):
		return nil
	case err != nil:
		return err
	case commit:
		return nil
	}
	return d.makeDurable(ctx, s)
}

// flushLog needs the privilege RELOAD.
const flushLog = "FLUSH LOCAL ENGINE LOGS"

// logSlack is a safety margin that is added to the interval at which InnoDB flushes its log.
const logSlack = 500 * time.Millisecond

// makeDurable ensures that an acknowledged rollback survives a server crash. It flushes InnoDB's log or, without the
// privilege, waits until the server has done so.
//
// InnoDB does not flush its log for a rollback. If the server is killed within a second, the branch is prepared again
// after the restart and holds its locks, and the coordinator would never finish it.
func (d *mysqlDatabase) makeDurable(ctx context.Context, s querier) error {
	if d.canFlushLog {
		if err := s.exec(ctx, flushLog); err != nil {
			return fmt.Errorf("flush InnoDB's log after a rollback: %w", err)
		}
		return nil
	}
	return sleep.For(ctx, d.logDelay)
}

// listPrepared lists the prepared branches whose names have Seata's format. It
// changes nothing.
func (d *mysqlDatabase) listPrepared(ctx context.Context, s querier) ([]branchName, error) {
	rows, err := s.query(ctx, "XA RECOVER")
	if err != nil {
		return nil, err
	}
	var names []branchName
	for _, row := range rows {
		if n, ok := nameOfRecovered(row); ok {
			names = append(names, n)
		}
	}
	return names, nil
}

// nameOfRecovered parses a row of XA RECOVER. ok is false if the name does not have Seata's format. The columns are the
// format id, the length of the XID, the length of the qualifier, and the XID followed by the qualifier.
func nameOfRecovered(row []any) (n branchName, ok bool) {
	if len(row) != 4 || text(row[0]) != strconv.Itoa(formatID) {
		return branchName{}, false
	}
	data := text(row[3])
	length, err := strconv.Atoi(text(row[1]))
	if err != nil || length > len(data) {
		return branchName{}, false
	}
	return nameOf(data[:length], data[length:])
}

func (d *mysqlDatabase) killIfIdle(ctx context.Context, s querier, p sessionID, idle time.Duration) error {
	idleCount, err := queryInt(ctx, s, fmt.Sprintf("SELECT (SELECT COUNT(*) FROM information_schema.processlist WHERE id = %d AND command = 'Sleep' AND time > %d)",
		p.Session, int(idle.Seconds()))+onPrimary)
	if err != nil {
		return err
	}
	if idleCount == 0 {
		return nil
	}
	return s.exec(ctx, d.terminateSQL(p))
}

func (d *mysqlDatabase) interruptSQL(p sessionID) string {
	return fmt.Sprintf("KILL QUERY %d", p.Session)
}
func (d *mysqlDatabase) terminateSQL(p sessionID) string { return fmt.Sprintf("KILL %d", p.Session) }

// checkInBranch rejects XA statements. The server itself rejects all other statements that would end the branch.
func (d *mysqlDatabase) checkInBranch(query string) error {
	if sqlparse.Verb(schema.MySQL, query) == "XA" {
		return &sqlparse.Unsupported{Reason: "an XA statement inside a global transaction", Remedy: "leave it to the data source"}
	}
	return nil
}

// checkReadOnly rejects statements that may end the read-only transaction or change its settings. The server rejects
// those only inside an XA branch.
func (d *mysqlDatabase) checkReadOnly(ctx context.Context, s querier, query string) error {
	mode, err := quoteMode(ctx, s, query)
	if err != nil {
		return err
	}
	verbs, err := sqlparse.VerbsIn(schema.MySQL, mode, query)
	if err != nil {
		return err
	}
	for _, verb := range verbs {
		word, _, _ := strings.Cut(verb, " ")
		switch word {
		case "LOCK", "UNLOCK", "XA", "CALL", "EXECUTE":
			return readOnlyEscapeError(verb)
		}
		if endsTransaction(verb) || setsTransaction(word, query) {
			return readOnlyEscapeError(verb)
		}
	}
	return nil
}

func (d *mysqlDatabase) explain(err error) error {
	switch wrap.MySQLNumber(err) {
	case mysqlWrongState, mysqlOutside:
		return fmt.Errorf("%w: %w", &sqlparse.Unsupported{
			Reason: "a statement that commits implicitly, inside an XA branch",
			Remedy: "run it outside of the global transaction",
		}, err)
	case mysqlLockTimeout:
		return fmt.Errorf("%w (the holder may be a prepared XA branch, which keeps its locks until phase two even if its service has died: "+
			"see `qiao tx list`; if it belongs to this global transaction: %s)", err, ownBranchRemedy)
	}
	return err
}

// isPlainRead reports whether query is a plain read. A locking read is not: it must run in a branch, which keeps its locks.
func (d *mysqlDatabase) isPlainRead(ctx context.Context, s querier, query string) (bool, error) {
	mode, err := quoteMode(ctx, s, query)
	if err != nil {
		return false, err
	}
	return looksLikeRead(schema.MySQL, mode, query), nil
}

// quoteMode returns a parser mode that splits query into the same statements as the session would. It queries the
// session's settings only if the result depends on them.
func quoteMode(ctx context.Context, s querier, query string) (sqlparse.Mode, error) {
	if !sqlparse.DependsOnMode(query) {
		return 0, nil
	}
	if pipeline.IsSingle(query) {
		if _, err := sqlparse.Verbs(schema.MySQL, query); err == nil {
			return 0, nil
		}
	}
	mode, err := queryValue(ctx, s, "SELECT "+sqlparse.SessionMode+" LIMIT 1")
	if err != nil {
		return 0, fmt.Errorf("ask for the session's sql_mode and character set: %w", err)
	}
	return sqlparse.ModeOf(mode), nil
}

func (d *mysqlDatabase) isRefusedWrite(err error) bool { return wrap.MySQLNumber(err) == mysqlReadOnly }
