package xa

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/datasource/internal/hybrid"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/rm"
)

// This file isolates XA branches from AT branches on the same database.
//
// An AT branch releases its database locks when it commits locally. From then until its global transaction ends, only
// the coordinator knows that its rows are locked. An XA branch keeps its database locks until the global transaction
// ends. So the database already stops AT from changing the rows of an XA branch, but not the reverse.
//
// Therefore, before an XA branch is prepared, it asks the coordinator whether another transaction holds row locks in
// any table in which the branch has changed or locked rows. An AT branch that changed one of the same rows earlier has
// been registered by then. It cannot be rolled back in the meantime, because its rollback needs the row that the XA
// branch has locked.

// ErrNotIsolated means that Qiao cannot determine whether AT branches on the same database have changed the rows of the
// XA branch. The error's message gives the reason.
var ErrNotIsolated = errors.New("the XA branch cannot be isolated from AT branches (if none works on its rows, give datasource.NoIsolation to WithXA)")

type noIsolationKey struct{}

// WithoutIsolation returns a context whose XA branches skip the check for row locks of AT branches.
func WithoutIsolation(ctx context.Context) context.Context {
	return context.WithValue(ctx, noIsolationKey{}, true)
}

// The polling interval and the time limit for waiting until AT's row locks are released. The branch holds its database
// locks while it waits.
const (
	tablePollInterval = 20 * time.Millisecond
	tableLockTimeout  = 100 * time.Millisecond
)

// atGuard collects the tables that an XA branch uses, and checks them for AT's row locks before the prepare. A branch
// that needs no isolation has a nil guard, whose methods do nothing.
type atGuard struct {
	coordinator rm.TableChecker
	tables      []string
	statements  map[string]bool
}

// newATGuard returns the guard for a new branch of global transaction xid, or nil if none is needed. It verifies that
// the coordinator supports table lock queries, so that the branch fails before it has changed anything.
func (r *Resource) newATGuard(ctx context.Context, xid string) (*atGuard, error) {
	if !r.cfg.BesideAT || ctx.Value(noIsolationKey{}) != nil {
		return nil, nil
	}
	checker := capability.Of(r.cfg.Coordinator).TableChecker
	if checker == nil {
		return nil, fmt.Errorf("%w: %w; %s", ErrNotIsolated, rm.ErrNoTableLocks, capability.Remedy)
	}
	if err := checker.CheckTables(ctx, xid, r.cfg.ResourceID, nil /* tables */); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotIsolated, err)
	}
	return &atGuard{coordinator: checker, statements: map[string]bool{}}, nil
}

// continuing makes g also check the statements that an earlier guard of the same branch has seen, and returns g.
func (g *atGuard) continuing(earlier *atGuard) *atGuard {
	if g != nil && earlier != nil {
		g.tables = slices.Clone(earlier.tables)
		maps.Copy(g.statements, earlier.statements)
	}
	return g
}

// addTables records the tables in which a statement that is about to run may change or lock rows.
func (g *atGuard) addTables(ctx context.Context, t *localTx, query string) error {
	if g == nil {
		return nil
	}
	g.statements[query] = true
	tables, err := t.conn.res.db.statementTables(ctx, t.conn.session, query)
	g.tables = append(g.tables, tables...)
	return err
}

// check returns a *rm.LockConflict if an AT branch of another global transaction holds row locks in the branch's
// tables, or if the branch may lose an update.
func (g *atGuard) check(ctx context.Context, t *localTx) error {
	if g == nil {
		return nil
	}
	r := t.conn.res
	// The tables come from two sources. PostgreSQL lists them now, and on MySQL
	// addTables has collected them. If the branch's own session cannot list them, or
	// may have renamed a table, ask on another session.
	tables, altered, err := r.db.lockedTables(ctx, t.conn.session, *t.conn.id)
	needsOtherSession := err != nil || altered
	if needsOtherSession {
		err = r.borrow(ctx, func(other querier) (err error) {
			tables, _, err = r.db.lockedTables(ctx, other, *t.conn.id)
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("%w: list the tables of its transaction: %w", ErrNotIsolated, err)
	}

	tables = append(tables, g.tables...)
	slices.Sort(tables)
	tables = slices.Compact(tables)
	if len(tables) == 0 {
		return nil
	}
	if err := g.awaitTables(ctx, t, tables); err != nil || r.at.CheckBranch == nil {
		return err
	}
	return r.at.CheckBranch(ctx, hybrid.Branch{XID: t.xid, ID: t.branch.name.id, Tables: tables, LocksTables: needsOtherSession, Statements: g.statements})
}

// awaitTables waits up to tableLockTimeout for other transactions to release their row locks in the tables.
func (g *atGuard) awaitTables(ctx context.Context, t *localTx, tables []string) error {
	deadline := time.Now().Add(tableLockTimeout)
	for {
		err := g.coordinator.CheckTables(ctx, t.xid, t.conn.res.cfg.ResourceID, tables)
		if !errors.Is(err, rm.ErrLockConflict) || time.Now().After(deadline) {
			return err
		}
		if err := sleep.For(ctx, tablePollInterval); err != nil {
			return err
		}
	}
}

// statementTables returns no tables, because PostgreSQL reports them after the statements have run; see lockedTables.
func (d *postgresDatabase) statementTables(context.Context, querier, string) ([]string, error) {
	return nil, nil
}

// lockedTables reads from pg_locks the tables that the transaction of session p has locked:
//   - It skips ACCESS SHARE locks, which plain reads take.
//   - It includes tables that foreign keys refer to, because the checks lock rows there.
//   - It adds the ancestors of a partition, because AT may lock the partition's rows under the name of a parent table.
//
// If the transaction has dropped or renamed a table, only another session still sees the name that AT uses. altered
// reports that this may be the case.
func (d *postgresDatabase) lockedTables(ctx context.Context, s querier, p sessionID) (tables []string, altered bool, err error) {
	rows, err := s.query(ctx, "SELECT COALESCE(c.relname, ''), (c.oid IS NULL OR c.xmax <> '0' OR l.mode = 'AccessExclusiveLock')::text FROM pg_locks l "+
		"CROSS JOIN LATERAL (SELECT l.relation AS id UNION SELECT relid FROM pg_partition_ancestors(l.relation)) t LEFT JOIN pg_class c ON c.oid = t.id "+
		"WHERE l.pid = "+strconv.FormatInt(p.Session, 10)+" AND l.locktype = 'relation' AND l.mode <> 'AccessShareLock' "+
		"AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database()) "+
		"AND (c.oid IS NULL OR c.relkind IN ('r', 'p') AND c.relnamespace <> 'pg_catalog'::regnamespace)")
	for _, row := range rows {
		if name := text(row[0]); name != "" {
			tables = append(tables, name)
		}
		altered = altered || text(row[1]) == "true"
	}
	return tables, altered, err
}

// lockedTables returns no tables, because MySQL does not list them; see statementTables.
func (d *mysqlDatabase) lockedTables(context.Context, querier, sessionID) ([]string, bool, error) {
	return nil, false, nil
}

// statementTables returns the tables that a statement names, and the tables that foreign keys may change along with them. It
// returns ErrNotIsolated if the statement may change further tables.
func (d *mysqlDatabase) statementTables(ctx context.Context, s querier, query string) ([]string, error) {
	if query == rawQuery { // The application has used the driver's connection directly, so the SQL is unknown.
		return nil, fmt.Errorf("%w: what is done on the driver's own connection may change any table", ErrNotIsolated)
	}
	session, err := s.query(ctx, "SELECT DATABASE(), "+sqlparse.SessionMode)
	if err != nil {
		return nil, fmt.Errorf("%w: ask for the session's database: %w", ErrNotIsolated, err)
	}
	database := text(session[0][0])
	mode := sqlparse.ModeOf(text(session[0][1]))
	tables, functions, err := sqlparse.MySQL.Names(query, mode)
	isRead := looksLikeRead(schema.MySQL, mode, query)
	if err != nil && !isRead {
		return nil, fmt.Errorf("%w: the tables of the statement are unknown: %w", ErrNotIsolated, err)
	}
	if err := d.refuseRoutines(ctx, s, functions); err != nil {
		return nil, err
	}
	if isRead {
		return nil, nil
	}

	// Remove the database prefix from names such as "shop.orders".
	for i, table := range tables {
		prefix, name, found := strings.Cut(table, ".")
		if found && !strings.EqualFold(prefix, database) {
			return nil, fmt.Errorf("%w: the table %s is in another database; use a data source of that database", ErrNotIsolated, table)
		}
		if found {
			tables[i] = name
		}
	}

	// Follow foreign keys until no new table appears. The tables from index next on have not been followed yet.
	for next := 0; next < len(tables); {
		cascaded, err := d.cascadedTables(ctx, s, tables[next:])
		if err != nil {
			return nil, err
		}
		next = len(tables)
		for _, table := range cascaded {
			if !slices.Contains(tables, table) {
				tables = append(tables, table)
			}
		}
	}
	return tables, nil
}

// cascadedTables returns the tables that foreign key actions, such as ON DELETE CASCADE, may change when the given tables
// change. It returns ErrNotIsolated if a table is a view, has a trigger or cascades into another database, because the
// changed tables are then unknown.
func (d *mysqlDatabase) cascadedTables(ctx context.Context, s querier, tables []string) (cascaded []string, err error) {
	inTables := " IN (" + hexLiterals(tables) + ")"
	// Each result row has a problem, or "" if there is none, and a table's name.
	rows, err := s.query(ctx, "SELECT 'is a view', table_name FROM information_schema.tables"+
		" WHERE table_schema = DATABASE() AND table_type = 'VIEW' AND table_name"+inTables+
		" UNION ALL SELECT 'has a trigger', event_object_table FROM information_schema.triggers"+
		" WHERE event_object_schema = DATABASE() AND event_object_table"+inTables+
		" UNION ALL SELECT IF(constraint_schema = DATABASE(), '', 'changes with a table of another database'), table_name"+
		" FROM information_schema.referential_constraints"+
		" WHERE unique_constraint_schema = DATABASE() AND referenced_table_name"+inTables+
		" AND NOT (delete_rule IN ('RESTRICT', 'NO ACTION') AND update_rule IN ('RESTRICT', 'NO ACTION'))")
	if err != nil {
		return nil, fmt.Errorf("%w: find the tables that the statement changes: %w", ErrNotIsolated, err)
	}
	for _, row := range rows {
		if problem := text(row[0]); problem != "" {
			return nil, fmt.Errorf("%w: the table %s %s, so the statement may change tables that it does not name", ErrNotIsolated, text(row[1]), problem)
		}
		cascaded = append(cascaded, text(row[1]))
	}
	return cascaded, nil
}

// refuseRoutines returns ErrNotIsolated if one of the functions is a stored routine, which may change any table. A name
// with a schema prefix always counts as a stored routine.
func (d *mysqlDatabase) refuseRoutines(ctx context.Context, s querier, functions []string) error {
	for _, f := range functions {
		if strings.Contains(f, ".") {
			return storedRoutineError(f)
		}
	}
	if len(functions) == 0 {
		return nil
	}
	rows, err := s.query(ctx, "SELECT routine_name FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_name IN ("+hexLiterals(functions)+")")
	if err != nil {
		return err
	}
	if len(rows) > 0 {
		return storedRoutineError(text(rows[0][0]))
	}
	return nil
}

// storedRoutineError returns the error for a statement that calls a stored routine.
func storedRoutineError(routine string) error {
	return fmt.Errorf("%w: the statement calls %s, which is stored in the database and may change any table", ErrNotIsolated, routine)
}

// hexLiterals formats names as a list of hexadecimal string literals, whose meaning does not depend on the session's
// settings.
func hexLiterals(names []string) string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = "_utf8mb4 0x" + hex.EncodeToString([]byte(name))
	}
	return strings.Join(all, ", ")
}
