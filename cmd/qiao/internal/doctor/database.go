package doctor

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/dbcheck"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
)

// checkDatabase connects to a service's database and runs all database checks.
func (d *doctor) checkDatabase(ctx context.Context) {
	const remedy = "remove the cause: until then its services fail with the same error. If it has too many clients, end those that nobody needs"
	db, err := sql.Open(d.Driver, d.DSN)
	if err != nil {
		d.problem("database", err.Error(), remedy)
		return
	}
	defer func() { _ = db.Close() }()
	if err := db.PingContext(ctx); err != nil {
		d.problem("database", err.Error(), remedy)
		return
	}

	d.checkAT(ctx, db)
	d.checkLostTries(ctx, db)
	d.checkLocks(ctx, db)
	d.checkPrepared(ctx, db)
	d.checkOutbox(ctx, db)
	d.checkSagaLog(ctx, db)
	if dialect, known := dialects[d.Driver]; known {
		found, err := dbcheck.Durability(ctx, db, dialect)
		d.addNotes("durability", found, err, "it syncs its commits, and no asynchronous replica is connected")
	}
}

// checkAT checks that the database can take part in AT transactions, by opening it in the same way as a service.
func (d *doctor) checkAT(ctx context.Context, db *sql.DB) {
	quiet := slog.New(slog.DiscardHandler) // the findings already cover Open's warnings
	opened, err := datasource.Open(ctx, noopCoordinator{}, datasource.Config{Driver: d.Driver, DSN: d.DSN, Log: quiet})
	if err == nil {
		defer func() { _ = opened.Close() }()
	}
	switch {
	case d.Driver != "sqlite" && sqlerr.NoTable(err):
		// A database that is used only with XA or TCC needs no undo table, so this
		// is not a problem. SQLite has no XA, and its error is reported by the next
		// case.
		d.note("database", "it has no undo table, without which it cannot take part in AT transactions",
			"if its services use AT, create it with `qiao undo-table`; XA and TCC need none")
		if isReadOnly(ctx, db, d.Driver) {
			d.note("database", "it is read-only, as a replica is", "connect services that use XA or TCC to the primary")
		}
	case err != nil:
		d.problem("database", errdoc.Strip(err.Error()), "the service would fail with the same error when it starts")
	case isReadOnly(ctx, db, d.Driver):
		d.problem("database", "it is read-only, so services can neither write to it nor roll back what they have written",
			"make it writable (a failover or a full disk can leave it read-only), or connect the services to the primary")
	default:
		d.pass("database", "it can take part in AT transactions")
		d.checkATUsage(ctx, db)
	}
}

// checkATUsage reports tables on which AT refuses statements, signs of a second
// cluster of coordinators, and undo records that no coordinator will process. These
// are not necessarily problems: global transactions may never touch those tables,
// and two clusters may use different tables.
func (d *doctor) checkATUsage(ctx context.Context, db *sql.DB) {
	dialect, _ := datasource.DialectOf(d.Driver) // cannot fail: datasource.Open has accepted this driver
	found, err := dbcheck.Tables(ctx, db, dialect, dbcheck.Survey{TrustedTriggers: d.TrustedTriggers, Progress: d.Progress})
	d.addNotes("tables", found, err, "AT accepts all that this user sees")
	if d.nodes == nil { // no server has responded, and the remaining checks need one
		return
	}
	found, err = dbcheck.OtherClusters(ctx, db, dialect, dbcheck.Cluster{Addresses: d.nodes, Knows: d.serverKnows})
	d.addNotes("coordinators", found, err, "only this cluster's transactions, if any, are under way in the database now")
	d.checkLost(ctx, db, dialect)
}

// addNotes records the results of a dbcheck check as notes, which never make the command fail. If there are no findings
// and no error, it records that the check has passed, with passMessage as the text.
func (d *doctor) addNotes(check string, found []dbcheck.Finding, err error, passMessage string) {
	for _, f := range found {
		d.findings = append(d.findings, Finding{
			Check: check, OK: true, Found: f.Found, Remedy: f.Remedy, Table: f.Table, Statements: f.Statements,
		})
	}
	if err != nil {
		d.note(check, "the check is incomplete: "+err.Error(), "remove the cause, and run the command again")
	} else if len(found) == 0 {
		d.pass(check, passMessage)
	}
}

// serverKnows reports whether transaction x is open on the server, or the server remembers its outcome.
func (d *doctor) serverKnows(ctx context.Context, x string) (bool, error) {
	_, err := d.Client.Transaction(ctx, x)
	if isNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

func isNotFound(err error) bool {
	var serverErr *operator.Error
	return errors.As(err, &serverErr) && serverErr.Code == operator.CodeNotFound
}

// isReadOnly reports whether the database refuses all writes. If that cannot be determined, the database is assumed to be
// writable.
func isReadOnly(ctx context.Context, db *sql.DB, driver string) bool {
	var query string
	switch driver {
	case "mysql":
		query = "SELECT IF(@@innodb_read_only, 1, @@global.read_only)" // Aurora's readers may set only innodb_read_only.
	case "pgx":
		query = "SHOW transaction_read_only"
	default:
		return false
	}
	var answer string
	if err := db.QueryRowContext(ctx, query).Scan(&answer); err != nil {
		return false
	}
	return answer != "0" && !strings.EqualFold(answer, "off")
}

// lockWaits holds, for each driver, a query for the sessions that block other sessions and are not blocked themselves,
// and the statement that ends a session. The query returns the session's id, the number of waiters, the longest wait in
// seconds, and the locked table (MySQL) or a waiting statement (PostgreSQL).
//
// Waits of up to a second are normal and are ignored. PostgreSQL records the start of a wait only since version 14. On
// older versions the query uses the start of the statement.
var lockWaits = map[string]struct{ query, end string }{
	"mysql": {`SELECT blocking_pid, COUNT(DISTINCT waiting_pid), MAX(wait_age_secs), MIN(locked_table) FROM sys.innodb_lock_waits
		WHERE blocking_pid NOT IN (SELECT waiting_pid FROM sys.innodb_lock_waits)
		GROUP BY blocking_pid HAVING MAX(wait_age_secs)>1 ORDER BY 3 DESC LIMIT 5`, "KILL %d"},
	"pgx": {`SELECT blocker, COUNT(DISTINCT pid), MAX(waits)::bigint, MIN(query)
		FROM (SELECT pid, EXTRACT(EPOCH FROM clock_timestamp()-COALESCE((to_jsonb(l)->>'waitstart')::timestamptz, query_start)) AS waits, query,
			unnest(pg_blocking_pids(pid)) AS blocker FROM pg_locks AS l JOIN pg_stat_activity AS a USING (pid) WHERE NOT granted) AS w
		WHERE cardinality(pg_blocking_pids(blocker))=0
		GROUP BY blocker HAVING MAX(waits)>1 ORDER BY 3 DESC LIMIT 5`, "SELECT pg_terminate_backend(%d)"},
}

// checkLocks reports sessions that block other sessions in a service's database. The coordinator cannot see these
// locks.
func (d *doctor) checkLocks(ctx context.Context, db *sql.DB) {
	statements, known := lockWaits[d.Driver]
	if !known {
		return
	}
	rows, err := db.QueryContext(ctx, statements.query)
	if err != nil {
		d.note("locks", "unknown, because the database does not tell this user who waits for whom: "+err.Error(),
			"if a service hangs, run this again with the user and password of the database's administrator in --dsn")
		return
	}
	defer rows.Close()
	found := false
	for rows.Next() {
		var session, waiting, seconds int64
		var lockedObject string
		err = rows.Scan(&session, &waiting, &seconds, &lockedObject)
		if err != nil {
			break
		}
		found = true
		blocker := fmt.Sprintf("session %d", session)
		remedy := "if its program has forgotten it, end it: " + fmt.Sprintf(statements.end, session)
		if session == 0 { // a prepared transaction holds its locks without a session
			blocker = "a prepared branch of XA"
			remedy = "it ends with its global transaction" + d.oldestPreparedHint(ctx, db)
		}
		d.problem("locks", fmt.Sprintf("%s keeps others waiting for its locks in the database: %d, the longest for %s, with %s",
			blocker, waiting, time.Duration(seconds)*time.Second, clip.EllipsisRunes(lockedObject, 200)), remedy)
	}
	err = cmp.Or(err, rows.Err())
	switch {
	case err != nil:
		d.problem("locks", err.Error(), "run the command again")
	case !found:
		d.pass("locks", "no session keeps others waiting")
	}
}

// oldestPreparedHint returns the end of a remedy, with a command that shows the transaction of the oldest prepared XA
// branch. The oldest branch is a guess, because the database does not report which prepared branch the sessions are
// waiting for.
func (d *doctor) oldestPreparedHint(ctx context.Context, db *sql.DB) string {
	prepared, err := datasource.InDoubt(ctx, db, dialects[d.Driver])
	if err != nil || len(prepared) == 0 {
		return ": `qiao tx list --older-than 3s`"
	}
	oldest := slices.MinFunc(prepared, func(a, b datasource.PreparedBranch) int { return cmp.Compare(a.ID, b.ID) })
	return ", most likely `qiao tx show " + oldest.XID + "`"
}

// dialects maps the drivers of databases that support XA to their dialects.
var dialects = map[string]schema.Dialect{"mysql": schema.MySQL, "pgx": schema.PostgreSQL}

// maxPrepared limits how many prepared branches are looked up on the server.
const maxPrepared = 100

// checkPrepared reports prepared XA branches that no coordinator will finish. They keep their rows locked until an
// operator commits them or rolls them back. This happens if the server has lost its data, or if the database was
// restored from a backup that contained prepared branches.
func (d *doctor) checkPrepared(ctx context.Context, db *sql.DB) {
	dialect, known := dialects[d.Driver]
	if !known {
		return
	}
	prepared, err := datasource.InDoubt(ctx, db, dialect)
	remedies := make(map[datasource.PreparedBranch]string)
	for _, b := range prepared[:min(len(prepared), maxPrepared)] {
		if remedy := d.remedyFor(ctx, &b); remedy != "" {
			remedies[b] = remedy
		}
	}
	if len(remedies) > 0 { // List the branches again, so that branches which have ended in the meantime are not reported.
		prepared, err = datasource.InDoubt(ctx, db, dialect)
	}
	if err != nil {
		d.note("prepared", "it does not tell this user which branches of XA are prepared: "+err.Error(),
			"if its services use XA, run this again with the user and password of the database's administrator in --dsn")
		return
	}
	for _, b := range prepared {
		if remedy := remedies[b]; remedy != "" {
			d.problem("prepared", fmt.Sprintf("branch %d of %s keeps its rows locked, and nobody ends it: the server does not know an open transaction of that name", b.ID, b.XID), remedy)
		}
	}
}

// remedyFor returns instructions for ending a prepared branch whose global transaction is not open. It returns "" if
// the transaction is still open, or if the server could not be asked.
func (d *doctor) remedyFor(ctx context.Context, b *datasource.PreparedBranch) string {
	t, err := d.Client.Transaction(ctx, b.XID)
	if err != nil && !isNotFound(err) {
		return ""
	}
	if err == nil && t.Phase != operator.Ended {
		return ""
	}
	switch {
	case t.Status == protocol.StatusCommitted.String():
		return "the transaction was committed, so: " + b.Commit
	case t.Status == protocol.StatusRollbacked.String() || t.Status == protocol.StatusTimeoutRollbacked.String():
		return "the transaction was rolled back, so: " + b.Rollback
	}
	return "unless another coordinator has the transaction, end the branch as its other branches have ended, which their databases show: " +
		b.Commit + "; or: " + b.Rollback
}

// noopCoordinator lets checkAT open a data source without registering it with a real coordinator.
type noopCoordinator struct{ rm.Coordinator }

func (noopCoordinator) RegisterResource(context.Context, rm.Resource) error { return nil }
