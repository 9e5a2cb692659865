package xa

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// SQLSTATEs of PostgreSQL.
const (
	postgresNotFound       = "42704"
	postgresReadOnly       = "25006"
	postgresDivisionByZero = "22012"
	postgresNotSupported   = "0A000"
	postgresNoMoreMemory   = "53200"
)

// postgresDatabase implements database for PostgreSQL, where any session can finish a prepared transaction.
type postgresDatabase struct{}

var _ database = (*postgresDatabase)(nil)

func (d *postgresDatabase) check(ctx context.Context, s querier) error {
	maxPrepared, err := queryInt(ctx, s, "SHOW max_prepared_transactions")
	if err != nil {
		return fmt.Errorf("ask for max_prepared_transactions: %w", err)
	}
	if maxPrepared == 0 {
		return fmt.Errorf("%w: PostgreSQL's max_prepared_transactions is 0: set it in postgresql.conf to at least the number of branches that are prepared at once (as many as max_connections is a safe choice), and restart the server", ErrNotSupported)
	}
	return nil
}

func (d *postgresDatabase) staysAttached() bool { return false }

// postgresSessionStart is an SQL expression for a session's start time in Unix microseconds.
const postgresSessionStart = "(EXTRACT(epoch FROM backend_start) * 1000000)::bigint"

func (d *postgresDatabase) identifySession(ctx context.Context, s querier) (p sessionID, err error) {
	rows, err := s.query(ctx, "SELECT pid, "+postgresSessionStart+" FROM pg_stat_activity WHERE pid = pg_backend_pid()")
	if err != nil {
		return sessionID{}, err
	}
	if len(rows) != 1 {
		return sessionID{}, errors.New("the server does not report when the session began")
	}
	p.Session, err = strconv.ParseInt(text(rows[0][0]), 10, 64)
	if err != nil {
		return sessionID{}, err
	}
	p.Since, err = strconv.ParseInt(text(rows[0][1]), 10, 64)
	return p, err
}

// findSession reports whether session p may still be in phase one. An idle session counts as gone: a branch is
// registered only after its transaction has begun, so an idle session has already ended phase one.
//
// PostgreSQL hides a session's start time and state from other roles. For them, any session with the same pid counts as
// present.
func (d *postgresDatabase) findSession(ctx context.Context, s querier, p sessionID) (sessionPresence, error) {
	count, err := queryInt(ctx, s, fmt.Sprintf("SELECT COUNT(*) FROM pg_stat_activity WHERE pid = %d AND (backend_start IS NULL OR %s = %d) AND state IS DISTINCT FROM 'idle'",
		p.Session, postgresSessionStart, p.Since))
	return presenceOf(count), err
}

// isReleased returns true, because PostgreSQL lets any session finish a prepared
// transaction.
func (d *postgresDatabase) isReleased(context.Context, querier, branchName, sessionID) (bool, error) {
	return true, nil
}

// beginUnnamed begins the transaction before the branch is registered. PostgreSQL
// needs the branch's name only for the prepare, so start has nothing left to do.
func (d *postgresDatabase) beginUnnamed(ctx context.Context, s querier, opts driver.TxOptions) (bool, error) {
	begin := "BEGIN"
	if opts.Isolation != 0 {
		level := sql.IsolationLevel(opts.Isolation)
		switch level {
		case sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable:
		default:
			return false, fmt.Errorf("PostgreSQL has no isolation level %s", level)
		}
		begin += " ISOLATION LEVEL " + level.String()
	}
	return true, s.exec(ctx, begin)
}

func (d *postgresDatabase) start(context.Context, querier, branchName, driver.TxOptions) error {
	return nil
}

// prepare prepares the branch with three statements in one round trip:
//   - SAVEPOINT fails if an earlier error has aborted the transaction. PREPARE TRANSACTION alone would roll back and
//     report success.
//   - The division fails if nothing was written. Such a transaction needs no phase two, and is committed at once.
//   - PREPARE TRANSACTION runs only if both have succeeded.
func (d *postgresDatabase) prepare(ctx context.Context, s *session, n branchName, _ *sessionID) (prepareResult, error) {
	err := s.exec(ctx, "SAVEPOINT qiao; SELECT 1 / (txid_current_if_assigned() IS NOT NULL)::int; PREPARE TRANSACTION "+n.text(schema.PostgreSQL))
	state := wrap.SQLState(err)
	switch {
	case err == nil:
		return prepareDone, nil
	case state == postgresDivisionByZero:
		if err := s.exec(ctx, "ROLLBACK TO SAVEPOINT qiao; COMMIT"); err != nil {
			return prepareRefused, err
		}
		return prepareReadOnly, nil
	case !wrap.RefusedByPostgreSQL(err):
		return prepareUnknown, err
	case state == postgresNotSupported:
		return prepareRefused, fmt.Errorf("%w: %w", &sqlparse.Unsupported{
			Reason: "a transaction that PostgreSQL cannot prepare", Remedy: "run the named kind of statement outside of the global transaction",
		}, err)
	case state == postgresNoMoreMemory:
		return prepareRefused, fmt.Errorf("%w (raise max_prepared_transactions, and restart the server)", err)
	}
	return prepareRefused, err
}

func (d *postgresDatabase) rollback(ctx context.Context, s *session, _ branchName) error {
	return s.exec(ctx, "ROLLBACK")
}

func (d *postgresDatabase) finish(ctx context.Context, s querier, n branchName, _ sessionID, commit bool) error {
	verb := "ROLLBACK PREPARED "
	if commit {
		verb = "COMMIT PREPARED "
	}
	err := s.exec(ctx, verb+n.text(schema.PostgreSQL))
	if wrap.SQLState(err) == postgresNotFound {
		return errNotFound
	}
	return err
}

// listPrepared lists the prepared branches whose names have Seata's format, that
// is, begin with formatID and an underscore. It changes nothing.
func (d *postgresDatabase) listPrepared(ctx context.Context, s querier) ([]branchName, error) {
	rows, err := s.query(ctx, fmt.Sprintf("SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND gid LIKE '%d\\_%%'", formatID))
	if err != nil {
		return nil, err
	}
	var names []branchName
	for _, row := range rows {
		if n, ok := nameOfGID(text(row[0])); ok {
			names = append(names, n)
		}
	}
	return names, nil
}

// killIfIdle does nothing, because a prepared transaction does not stay attached to
// its session.
func (d *postgresDatabase) killIfIdle(context.Context, querier, sessionID, time.Duration) error {
	return nil
}

func (d *postgresDatabase) interruptSQL(p sessionID) string {
	return fmt.Sprintf("SELECT pg_cancel_backend(%d)", p.Session)
}

func (d *postgresDatabase) terminateSQL(p sessionID) string {
	return fmt.Sprintf("SELECT pg_terminate_backend(%d)", p.Session)
}

// notificationPattern matches LISTEN, UNLISTEN or NOTIFY at the start of any statement in a query, and calls of pg_notify.
var notificationPattern = regexp.MustCompile(`(?i)(^|;)(\s|/\*.*?\*/|--.*\n)*(LISTEN|UNLISTEN|NOTIFY)\s|\bpg_notify\s*\(`)

// checkInBranch rejects statements that would end the transaction without the wrapper noticing. It also rejects
// notifications. PostgreSQL cannot prepare those, and in a branch that writes nothing they would take effect before the
// global commit.
func (d *postgresDatabase) checkInBranch(query string) error {
	lower := strings.ToLower(query)
	mayNotify := strings.Contains(lower, "listen") || strings.Contains(lower, "notify") // The pattern is much slower.
	if mayNotify && notificationPattern.MatchString(query) {
		return &sqlparse.Unsupported{Reason: "LISTEN, UNLISTEN, NOTIFY or pg_notify inside a global transaction",
			Remedy: "notify when it has committed, such as in a tm.Hook's AfterCommit"}
	}
	// The first keyword is enough for most single statements. The others need the parser: ROLLBACK may be ROLLBACK TO,
	// and PREPARE may be PREPARE TRANSACTION.
	first := sqlparse.Verb(schema.PostgreSQL, query)
	ambiguous := first == "" || first == "ROLLBACK" || first == "PREPARE"
	verbs := []string{first}
	if ambiguous || strings.Contains(strings.TrimRight(query, "; \t\r\n"), ";") {
		var err error
		verbs, err = sqlparse.Verbs(schema.PostgreSQL, query)
		if err != nil {
			return err
		}
	}
	for _, verb := range verbs {
		if endsTransaction(verb) {
			return &sqlparse.Unsupported{Reason: verb + " as a statement inside a global transaction", Remedy: "use the transaction methods of database/sql"}
		}
	}
	return nil
}

// checkReadOnly rejects the same statements as checkInBranch, and also SET TRANSACTION, which could make the
// transaction writable.
func (d *postgresDatabase) checkReadOnly(_ context.Context, _ querier, query string) error {
	if setsTransaction(sqlparse.Verb(schema.PostgreSQL, query), query) {
		return readOnlyEscapeError("SET TRANSACTION")
	}
	return d.checkInBranch(query)
}

func (d *postgresDatabase) explain(err error) error { return err }

func (d *postgresDatabase) isPlainRead(_ context.Context, _ querier, query string) (bool, error) {
	return looksLikeRead(schema.PostgreSQL, 0, query) && !notificationPattern.MatchString(query), nil
}

func (d *postgresDatabase) isRefusedWrite(err error) bool {
	return wrap.SQLState(err) == postgresReadOnly
}
