package testenv

import (
	"context"
	"database/sql"
	"regexp"
	"strings"
)

// Querier is a *sql.DB, a *sql.Conn or a *sql.Tx.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// LockWaits counts the sessions in q's current database that are waiting for a row lock. It supports PostgreSQL, MySQL
// and MariaDB.
func LockWaits(ctx context.Context, q Querier) (n int, err error) {
	return countSessions(ctx, q, "wait_event_type = 'Lock'", waitsForLock)
}

// BusinessLockWaits is like LockWaits, but on InnoDB it ignores waits for rows of undo_log. In that table, the
// background deletion of undo records can collide with rollbacks.
func BusinessLockWaits(ctx context.Context, q Querier) (n int, err error) {
	return countSessions(ctx, q, "wait_event_type = 'Lock'", func(transaction string) bool {
		return waitsForLock(transaction) && !strings.Contains(transaction, ".`undo_log` trx id")
	})
}

func waitsForLock(transaction string) bool { return strings.Contains(transaction, "\nLOCK WAIT ") }

// OpenTransactions counts the sessions in q's current database that are inside a transaction.
func OpenTransactions(ctx context.Context, q Querier) (n int, err error) {
	return countSessions(ctx, q, "state LIKE '%in transaction%'", func(string) bool { return true })
}

// countSessions counts the sessions in q's current database that meet a condition. For PostgreSQL the condition is an SQL
// expression on pg_stat_activity. For InnoDB it is a function of the transaction's section in the engine status.
func countSessions(ctx context.Context, q Querier, postgreSQLCondition string, innoDBCondition func(transaction string) bool) (n int, err error) {
	var version string
	if err := q.QueryRowContext(ctx, "SELECT version()").Scan(&version); err != nil {
		return 0, err
	}
	if strings.HasPrefix(version, "PostgreSQL") {
		err = q.QueryRowContext(ctx, "SELECT COUNT(*) FROM pg_stat_activity WHERE datname = current_database() AND "+postgreSQLCondition).Scan(&n)
		return n, err
	}
	inThisDatabase, err := sessionIDs(ctx, q)
	if err != nil {
		return 0, err
	}
	// Parse the engine status instead of querying information_schema.innodb_trx. InnoDB refreshes that table only if no
	// session has read it for 100 ms. Tests that share a server together read it more often than that, so they would
	// see the same stale list forever.
	var kind, name, status string
	if err := q.QueryRowContext(ctx, "SHOW ENGINE INNODB STATUS").Scan(&kind, &name, &status); err != nil {
		return 0, err
	}
	for thread, transaction := range innoDBTransactions(status) {
		if inThisDatabase[thread] && innoDBCondition(transaction) {
			n++
		}
	}
	return n, nil
}

// sessionIDs returns the IDs of the sessions in q's current database.
func sessionIDs(ctx context.Context, q Querier) (map[string]bool, error) {
	rows, err := q.QueryContext(ctx, "SELECT id FROM information_schema.processlist WHERE db = DATABASE()")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	ids := map[string]bool{}
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids[id] = true
	}
	return ids, rows.Err()
}

var innoDBThread = regexp.MustCompile(`\n(?:MySQL|MariaDB) thread id (\d+)`)

// innoDBTransactions parses the output of SHOW ENGINE INNODB STATUS. It returns the section of each active transaction,
// keyed by thread ID.
func innoDBTransactions(status string) map[string]string {
	sections := map[string]string{}
	for _, section := range strings.Split(status, "\n---TRANSACTION ")[1:] {
		header, _, _ := strings.Cut(section, "\n")
		match := innoDBThread.FindStringSubmatch(section)
		if match != nil && strings.Contains(header, ", ACTIVE") {
			threadID := match[1]
			sections[threadID] = section
		}
	}
	return sections
}
