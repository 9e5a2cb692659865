package xa

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/rm"
)

// Branches beside those of AT on the same database. An AT branch lets go of its rows in the
// database when it commits locally; until its global transaction ends, only the coordinator
// knows that they are locked. A branch of this package keeps its rows locked in the database
// until then. So AT's branches cannot change them, and this package sees to the reverse:
// before it prepares a branch, it asks the coordinator whether another transaction holds
// rows of the tables in which the branch has changed or locked any. An AT branch that
// changed one of these rows before is known to the coordinator by then, and cannot be rolled
// back meanwhile, as that takes the very row that this branch has locked.

// ErrNotIsolated means that AT branches on the same database may have changed the rows of the branch. The error says
// why that cannot be found out.
var ErrNotIsolated = errors.New("the XA branch cannot be isolated from AT branches (if none works on its rows, give datasource.NoIsolation to WithXA)")

type noIsolationKey struct{}

// WithoutIsolation returns a context whose branches ignore those of AT.
func WithoutIsolation(ctx context.Context) context.Context {
	return context.WithValue(ctx, noIsolationKey{}, true)
}

// The interval and the limit for polling table locks, while the branch holds its own.
const (
	tablePoll = 20 * time.Millisecond
	tableWait = 100 * time.Millisecond
)

// atGuard isolates a branch from AT's. It is nil for a branch that needs no isolation.
type atGuard struct {
	coordinator rm.TableChecker
	tables      []string
}

// newATGuard returns a branch's guard. It checks that the coordinator supports table lock queries before anything is
// changed.
func (r *Resource) newATGuard(ctx context.Context, x string) (*atGuard, error) {
	if !r.cfg.BesideAT || ctx.Value(noIsolationKey{}) != nil {
		return nil, nil
	}
	checker := capability.Of(r.cfg.Coordinator).TableChecker
	if checker == nil {
		return nil, fmt.Errorf("%w: %w; %s", ErrNotIsolated, rm.ErrNoTableLocks, capability.Remedy)
	}
	if err := checker.CheckTables(ctx, x, r.cfg.ResourceID, nil); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotIsolated, err)
	}
	return &atGuard{coordinator: checker}, nil
}

// addTables lists the tables of a statement that is about to run.
func (o *atGuard) addTables(ctx context.Context, t *localTx, query string) error {
	if o == nil {
		return nil
	}
	tables, err := t.conn.res.db.touches(ctx, t.conn.session, query)
	o.tables = append(o.tables, tables...)
	return err
}

// check returns a *rm.LockConflict while an AT branch of another transaction has changed
// rows of the branch's tables.
func (o *atGuard) check(ctx context.Context, t *localTx) error {
	if o == nil {
		return nil
	}
	r := t.conn.res
	tables, altered, err := r.db.touched(ctx, t.conn.session, *t.conn.at)
	if err != nil || altered { // only then does it need a second connection
		err = r.borrow(ctx, func(other querier) (err error) {
			tables, _, err = r.db.touched(ctx, other, *t.conn.at)
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("%w: list the tables of its transaction: %w", ErrNotIsolated, err)
	}
	tables = append(tables, o.tables...)
	slices.Sort(tables)
	if tables = slices.Compact(tables); len(tables) == 0 {
		return nil
	}
	for end := time.Now().Add(tableWait); ; {
		err := o.coordinator.CheckTables(ctx, t.xid, r.cfg.ResourceID, tables)
		if !errors.Is(err, rm.ErrLockConflict) || time.Now().After(end) {
			return err
		}
		if err := sleep.For(ctx, tablePoll); err != nil {
			return err
		}
	}
}

// touches returns nothing, because PostgreSQL itself reports the tables: see touched.
func (d *postgresDatabase) touches(context.Context, querier, string) ([]string, error) {
	return nil, nil
}

// touched: reading alone takes ACCESS SHARE. Foreign keys lock rows of the tables that they
// refer to. AT may lock the rows of a partition under the name of the table above it. Another
// session sees tables that the transaction has dropped or renamed as AT knows them.
func (d *postgresDatabase) touched(ctx context.Context, s querier, p sessionID) (tables []string, altered bool, err error) {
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

func (d *mysqlDatabase) touched(context.Context, querier, sessionID) ([]string, bool, error) {
	return nil, false, nil
}

// touches lists the tables that a statement names, and those that change with them by
// foreign keys.
func (d *mysqlDatabase) touches(ctx context.Context, s querier, query string) ([]string, error) {
	if query == rawQuery {
		return nil, fmt.Errorf("%w: what is done on the driver's own connection may change any table", ErrNotIsolated)
	}
	session, err := s.query(ctx, "SELECT DATABASE(), "+sqlparse.SessionMode)
	if err != nil {
		return nil, fmt.Errorf("%w: ask for the session's database: %w", ErrNotIsolated, err)
	}
	database := text(session[0][0])
	mode := sqlparse.ModeOf(text(session[0][1]))
	tables, functions, err := sqlparse.MySQL.Names(query, mode)
	reads := reads(schema.MySQL, mode, query)
	if err != nil && !reads {
		return nil, fmt.Errorf("%w: the tables of the statement are unknown: %w", ErrNotIsolated, err)
	}
	if err := d.refuseRoutines(ctx, s, functions); err != nil || reads {
		return nil, err
	}
	for i, table := range tables {
		schema, name, found := strings.Cut(table, ".")
		if found && !strings.EqualFold(schema, database) {
			return nil, fmt.Errorf("%w: the table %s is in another database; use a data source of that database", ErrNotIsolated, table)
		}
		if found {
			tables[i] = name
		}
	}
	for next := 0; next < len(tables); {
		more, err := d.follow(ctx, s, tables[next:])
		if err != nil {
			return nil, err
		}
		next = len(tables)
		for _, table := range more {
			if !slices.Contains(tables, table) {
				tables = append(tables, table)
			}
		}
	}
	return tables, nil
}

// follow lists the tables that change with others by foreign keys, and refuses what changes
// tables that nobody names.
func (d *mysqlDatabase) follow(ctx context.Context, s querier, tables []string) (more []string, err error) {
	in := " IN (" + literals(tables) + ")"
	rows, err := s.query(ctx, "SELECT 'is a view', table_name FROM information_schema.tables"+
		" WHERE table_schema = DATABASE() AND table_type = 'VIEW' AND table_name"+in+
		" UNION ALL SELECT 'has a trigger', event_object_table FROM information_schema.triggers"+
		" WHERE event_object_schema = DATABASE() AND event_object_table"+in+
		" UNION ALL SELECT IF(constraint_schema = DATABASE(), '', 'changes with a table of another database'), table_name"+
		" FROM information_schema.referential_constraints"+
		" WHERE unique_constraint_schema = DATABASE() AND referenced_table_name"+in+
		" AND NOT (delete_rule IN ('RESTRICT', 'NO ACTION') AND update_rule IN ('RESTRICT', 'NO ACTION'))")
	if err != nil {
		return nil, fmt.Errorf("%w: find the tables that the statement changes: %w", ErrNotIsolated, err)
	}
	for _, row := range rows {
		if why := text(row[0]); why != "" {
			return nil, fmt.Errorf("%w: the table %s %s, so the statement may change tables that it does not name", ErrNotIsolated, text(row[1]), why)
		}
		more = append(more, text(row[1]))
	}
	return more, nil
}

// refuseRoutines refuses calls of what is stored in the database and may change any table.
func (d *mysqlDatabase) refuseRoutines(ctx context.Context, s querier, functions []string) error {
	for _, f := range functions {
		if strings.Contains(f, ".") {
			return stored(f)
		}
	}
	if len(functions) == 0 {
		return nil
	}
	rows, err := s.query(ctx, "SELECT routine_name FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_name IN ("+literals(functions)+")")
	if err == nil && len(rows) > 0 {
		err = stored(text(rows[0][0]))
	}
	return err
}

func stored(routine string) error {
	return fmt.Errorf("%w: the statement calls %s, which is stored in the database and may change any table", ErrNotIsolated, routine)
}

// literals writes names so that no setting of the session changes what they mean.
func literals(names []string) string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = "_utf8mb4 0x" + hex.EncodeToString([]byte(name))
	}
	return strings.Join(all, ", ")
}
