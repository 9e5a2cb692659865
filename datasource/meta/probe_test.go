package meta_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

type queryFunc func(ctx context.Context, query string, args ...any) ([][]any, error)

func (f queryFunc) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	return f(ctx, query, args...)
}

type transaction struct{ *sql.Tx }

func (tx transaction) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	rows, err := tx.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	return wrap.ScanAll(rows)
}

// watched is a test database with the table acct, and a cache for that database. Migrations run on the pool admin.
type watched struct {
	*testing.T
	dialect   schema.Dialect
	dsn       string
	admin, db pool
	cache     *meta.Cache
	// prepared is created by withPreparedCheck.
	prepared *watched
}

func newWatched(t *testing.T, d schema.Dialect, driver, dsn string) *watched {
	db := open(t, driver, dsn, "CREATE TABLE acct (id SERIAL PRIMARY KEY, n FLOAT4, note VARCHAR(20))",
		"CREATE TABLE tally (id INT PRIMARY KEY, n INT)", "INSERT INTO tally VALUES (1, 0)")
	w := &watched{T: t, dialect: d, dsn: dsn, admin: db, db: db, cache: meta.New(d)}
	if d == schema.PostgreSQL {
		w.run("CREATE FUNCTION counts() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE tally SET n = n + 1; RETURN NEW; END'")
	}
	w.cached()
	return w
}

func watchMySQL(t *testing.T, test func(w *watched)) {
	servers := testenv.MySQLServers()
	if testenv.Integrating() {
		servers = append(servers, testenv.MySQLServer{Name: "oldest MySQL", Database: testenv.OldestMySQL})
	}
	for _, server := range servers {
		t.Run(server.Name, func(t *testing.T) { test(newWatched(t, schema.MySQL, "mysql", server.Database(t))) })
	}
}

func watchPostgres(t *testing.T) *watched {
	return newWatched(t, schema.PostgreSQL, "pgx", testenv.PostgreSQL(t))
}

func watchEach(t *testing.T, test func(w *watched)) {
	watchMySQL(t, test)
	t.Run("PostgreSQL", func(t *testing.T) { test(watchPostgres(t)) })
}

func (w *watched) either(onMySQL, onPostgres string) string {
	if w.dialect == schema.MySQL {
		return onMySQL
	}
	return onPostgres
}

func (w *watched) trigger(name string) string {
	return "CREATE TRIGGER " + name + " AFTER UPDATE ON acct FOR EACH ROW " + w.either("UPDATE tally SET n = n + 1", "EXECUTE FUNCTION counts()")
}

func (w *watched) child(name string) string {
	return "CREATE TABLE " + name + " (id INT PRIMARY KEY, acct " + w.either("BIGINT UNSIGNED", "INT") +
		", CONSTRAINT " + name + "_fk FOREIGN KEY (acct) REFERENCES acct (id) ON DELETE CASCADE)"
}

func (w *watched) run(statements ...string) {
	w.Helper()
	for _, statement := range statements {
		_, err := w.admin.Exec(statement)
		require.NoError(w, err, statement)
	}
}

// as creates a user with the given privileges, and makes w connect as that user from now on.
func (w *watched) as(privileges string) {
	user := "u" + strings.ToLower(rand.Text()[:12])
	w.run("CREATE USER "+user+w.either(" IDENTIFIED BY 'secret'", ""), "GRANT "+privileges+" TO "+user)
	w.Cleanup(func() { w.run(w.either("", "DROP OWNED BY "+user+"; ") + "DROP USER " + user) })
	if w.dialect == schema.MySQL {
		cfg, err := mysql.ParseDSN(w.dsn)
		require.NoError(w, err)
		cfg.User, cfg.Passwd = user, "secret"
		w.db = open(w.T, "mysql", cfg.FormatDSN())
	} else {
		w.db = open(w.T, "pgx", w.dsn+"&role="+user)
	}
	w.cache.Clear()
}

func (w *watched) begin(statements ...string) transaction {
	tx, err := w.db.Begin()
	require.NoError(w, err)
	w.Cleanup(func() { _ = tx.Rollback() })
	for _, statement := range statements {
		_, err := tx.Exec(statement)
		require.NoError(w, err)
	}
	return transaction{tx}
}

func (w *watched) cached() *schema.Table {
	table, err := w.cache.Lookup(w.Context(), w.db, "", "", "acct")
	require.NoError(w, err)
	return table
}

func (w *watched) current(need meta.Need, statements ...string) *schema.Table {
	w.Helper()
	tx := w.begin(statements...)
	table, err := w.cache.Current(w.Context(), tx, "", "acct", need)
	require.NoError(w, err)
	require.NoError(w, tx.Rollback())
	return table
}

func (w *watched) send(tx transaction, p meta.Probe) (answers [][][]any) {
	for _, query := range append([]string{p.Lock}, p.Queries...) {
		rows, err := tx.Query(w.Context(), query)
		require.NoError(w, err, query)
		answers = append(answers, rows)
	}
	return answers[1:]
}

func (w *watched) confirm(tx transaction, table *schema.Table, p meta.Probe) bool {
	fresh, err := w.cache.Confirm(w.Context(), tx, table, p, w.send(tx, p))
	require.NoError(w, err)
	return fresh
}

// notices runs each migration, and checks that the cache detects it immediately. The statements of one migration are
// separated by " / ".
func (w *watched) notices(need meta.Need, migrations ...string) {
	w.Helper()
	for _, migration := range migrations {
		before := w.current(need)
		prepared := w.withPreparedCheck(need)
		w.run(strings.Split(migration, " / ")...)
		if prepared != nil {
			assert.False(w, prepared.isFresh(need), migration)
		}
		got := w.current(need)
		want, err := meta.New(w.dialect).Lookup(w.Context(), w.db, "", "", "acct")
		require.NoError(w, err)
		assert.NotEqual(w, before, want, migration)
		assert.Equal(w, want, got, migration)
	}
}

func TestProbesNoticeMigrations(t *testing.T) {
	watchEach(t, func(w *watched) {
		w.notices(meta.NeedTable,
			w.either("ALTER TABLE acct MODIFY n DOUBLE", "ALTER TABLE acct ALTER n TYPE FLOAT8"),
			"ALTER TABLE acct ADD more INT", "ALTER TABLE acct ALTER more SET DEFAULT 1", "ALTER TABLE acct ALTER more SET DEFAULT 2",
			"CREATE UNIQUE INDEX one ON acct (more)", "DROP INDEX one"+w.either(" ON acct", ""),
			w.either("ALTER TABLE acct CHANGE more less INT", "ALTER TABLE acct RENAME more TO less"), "ALTER TABLE acct DROP note",
			w.trigger("a"), w.trigger("b"), "DROP TRIGGER a"+w.either("", " ON acct"),
			"ALTER TABLE acct RENAME TO former / CREATE TABLE acct (id SERIAL PRIMARY KEY)")
		w.notices(meta.NeedReferences, w.child("line"), w.child("other"), "ALTER TABLE line RENAME TO item",
			w.either("ALTER TABLE item CHANGE acct owner BIGINT UNSIGNED", "ALTER TABLE item RENAME acct TO owner"),
			"ALTER TABLE item DROP "+w.either("FOREIGN KEY", "CONSTRAINT")+" line_fk / "+
				"ALTER TABLE item ADD CONSTRAINT line_fk FOREIGN KEY (owner) REFERENCES acct (id) ON DELETE SET NULL",
			"DROP TABLE item, other")
		w.run("DROP TABLE acct")
		_, err := w.cache.Current(w.Context(), w.begin(), "", "acct", meta.NeedTable)
		assert.ErrorIs(w, err, meta.ErrNoTable)
	})
}

func TestProbesNoticeMigrationsOfPostgres(t *testing.T) {
	const stamp = "CREATE OR REPLACE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN %s; RETURN NEW; END'"
	w := watchPostgres(t)
	w.run(fmt.Sprintf(stamp, "NEW.seen = now()"), "CREATE TYPE mood AS ENUM ('ok')")
	w.notices(meta.NeedTable, "ALTER TABLE acct ADD seen timestamptz, ADD m mood", "ALTER TYPE mood RENAME TO temper",
		"CREATE TRIGGER s BEFORE UPDATE ON acct FOR EACH ROW EXECUTE FUNCTION stamp()",
		fmt.Sprintf(stamp, "DELETE FROM tally"), "ALTER TABLE acct DISABLE TRIGGER s",
		"CREATE RULE a AS ON DELETE TO acct DO ALSO DELETE FROM tally", "CREATE RULE b AS ON UPDATE TO acct DO ALSO DELETE FROM tally",
		"ALTER TABLE acct ADD CONSTRAINT c CHECK (n > 0) NOT VALID", "ALTER TABLE acct VALIDATE CONSTRAINT c",
		"CREATE UNIQUE INDEX CONCURRENTLY ON acct (note)",
		// The user's own schema comes first in the search path.
		"CREATE SCHEMA AUTHORIZATION CURRENT_USER / CREATE TABLE acct (id INT PRIMARY KEY) PARTITION BY RANGE (id)")
	w.run("CREATE TABLE low PARTITION OF acct DEFAULT PARTITION BY RANGE (id)", "CREATE TABLE leaf PARTITION OF low DEFAULT")
	w.notices(meta.NeedTable, "CREATE TRIGGER c AFTER UPDATE ON leaf FOR EACH ROW EXECUTE FUNCTION counts()",
		"ALTER TABLE acct DETACH PARTITION low",
		"CREATE TABLE whole (id INT PRIMARY KEY) PARTITION BY RANGE (id) / ALTER TABLE whole ATTACH PARTITION acct DEFAULT",
		"ALTER TABLE whole RENAME TO entire")
}

func TestProbesNoticeAForeignKeyFromAnotherDatabase(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		var own string
		require.NoError(w, w.db.QueryRow("SELECT DATABASE()").Scan(&own))
		w.run("CREATE DATABASE " + own + "_2")
		defer w.run("DROP DATABASE " + own + "_2")
		w.notices(meta.NeedReferences, "CREATE TABLE "+own+"_2.line (acct BIGINT UNSIGNED PRIMARY KEY, "+
			"FOREIGN KEY (acct) REFERENCES "+own+".acct (id) ON DELETE CASCADE)")
	})
}

func TestProbesNeedNoPrivileges(t *testing.T) {
	watchEach(t, func(w *watched) {
		w.as("SELECT (id, n, note), UPDATE (n) ON acct")
		w.notices(meta.NeedReferences, w.either("ALTER TABLE acct MODIFY n DOUBLE", "ALTER TABLE acct ALTER n TYPE FLOAT8"),
			"CREATE UNIQUE INDEX one ON acct (n)")
		w.as("SELECT, INSERT, UPDATE, DELETE ON " + w.either("*", "acct"))
		w.notices(meta.NeedReferences, "ALTER TABLE acct DROP note", w.child("line"))
		w.notices(meta.NeedTable, w.trigger("unseen"))
	})
}

func TestProbesNoticeACascadeThatTheUserCannotSee(t *testing.T) {
	w := newWatched(t, schema.MySQL, "mysql", testenv.MariaDB(t))
	w.as("SELECT, INSERT, UPDATE, DELETE ON acct")
	w.notices(meta.NeedReferences, w.child("line"))
}

func TestOtherActivityDoesNotReadATableAgain(t *testing.T) {
	watchEach(t, func(w *watched) {
		w.run(w.child("line"))
		known := w.current(meta.NeedReferences)
		for _, statement := range []string{
			"INSERT INTO acct (n) VALUES (1), (2)", "CREATE TABLE other (id INT)", "ALTER TABLE tally ADD more INT",
			w.either("ANALYZE TABLE acct", "ANALYZE acct"), w.either("FLUSH TABLES acct", "VACUUM FREEZE acct, pg_class, pg_attribute"),
		} {
			w.run(statement)
			assert.Same(w, known, w.current(meta.NeedReferences), statement)
		}
	})
}

func TestOnlyALockConflictKeepsATableCachedAfterAFailedProbe(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		for _, c := range []struct {
			failure     *mysql.MySQLError
			staysCached bool
		}{
			{&mysql.MySQLError{Number: 1213, Message: "deadlock"}, true},
			{&mysql.MySQLError{Number: 1205, Message: "lock wait timeout"}, true},
			{&mysql.MySQLError{Number: 1142, Message: "command denied"}, false},
			{&mysql.MySQLError{Number: 1146, Message: "no such table"}, false},
		} {
			before := w.cached()
			failing := queryFunc(func(context.Context, string, ...any) ([][]any, error) { return nil, c.failure })
			_, err := w.cache.Current(w.Context(), failing, "", "acct", meta.NeedTable)
			require.ErrorIs(w, err, c.failure)
			assert.Equal(w, c.staysCached, w.cached() == before, c.failure.Message)
		}
	})
}

func TestAMigrationThatMadeAProbeTimeOutIsStillNoticed(t *testing.T) {
	w := watchPostgres(t)
	before := w.cached()
	migration := w.begin("ALTER TABLE acct ADD extra INT")
	_, err := w.cache.Current(w.Context(), w.begin("SET LOCAL lock_timeout = 1"), "", "acct", meta.NeedTable)
	require.ErrorContains(w, err, "55P03")
	require.NoError(w, migration.Commit())

	assert.Same(w, before, w.cached())
	assert.Len(w, w.current(meta.NeedTable).Columns, len(before.Columns)+1)
}

func TestSessionsThatDescribeATableDifferently(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		var known *schema.Table
		for range 2 {
			known = w.cached()
			for _, settings := range []string{"'ANSI_QUOTES', sql_quote_show_create = 1", "''", "'', sql_quote_show_create = 0"} {
				w.current(meta.NeedTable, "SET sql_mode = "+settings)
			}
		}
		assert.Same(w, known, w.cached())
	})
}

func TestKnownAnswersNeedNoQuery(t *testing.T) {
	watchEach(t, func(w *watched) {
		table := w.cached()
		tx := w.begin()
		p := w.cache.Probe(table, meta.NeedReferences)
		answers := w.send(tx, p)
		for _, conn := range []meta.Queryer{tx, nil} { // the first call may need queries, because other tests change MySQL's counters
			fresh, err := w.cache.Confirm(w.Context(), conn, table, p, answers)
			require.NoError(w, err)
			assert.True(w, fresh)
		}
		_, err := w.cache.Confirm(w.Context(), tx, table, p, nil)
		assert.ErrorContains(w, err, "all answers")
	})
}

func TestConcurrentTransactionsShareTheNewTable(t *testing.T) {
	watchEach(t, func(w *watched) {
		table := w.cached()
		p := w.cache.Probe(table, meta.NeedTable)
		w.run("ALTER TABLE acct DROP note")
		answers := w.send(w.begin(), p)
		var group sync.WaitGroup
		var versions sync.Map
		var reads atomic.Int32
		for range 8 {
			group.Go(func() {
				fresh, err := w.cache.Confirm(w.Context(), w.db, table, p, answers)
				assert.NoError(w, err)
				assert.False(w, fresh)
				if _, seen := versions.LoadOrStore(w.cached(), true); !seen {
					reads.Add(1)
				}
			})
		}
		group.Wait()
		assert.EqualValues(w, 1, reads.Load())
	})
}

// blocked starts a migration, and returns once the migration is waiting for a lock. The channel receives the
// migration's result.
func (w *watched) blocked(migration string) <-chan error {
	done := make(chan error, 1)
	go func() { _, err := w.admin.Exec(migration); done <- err }()
	require.Eventually(w, func() bool {
		rows, _ := w.admin.Query(w.Context(), w.either(
			"SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND state LIKE '%metadata lock'",
			"SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"))
		return len(rows) > 0
	}, time.Minute, 5*time.Millisecond)
	return done
}

func TestAForeignKeyThatTakesLongToAdd(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		w.run("CREATE TABLE line (acct BIGINT UNSIGNED PRIMARY KEY)")
		cfg, err := mysql.ParseDSN(w.dsn)
		require.NoError(w, err)
		cfg.Params = map[string]string{"foreign_key_checks": "0"} // with checks, adding the key would lock the parent table
		w.admin = open(w.T, "mysql", cfg.FormatDSN())
		reader := w.begin("SELECT * FROM line")
		done := w.blocked("ALTER TABLE line ADD FOREIGN KEY (acct) REFERENCES acct (id) ON DELETE CASCADE")
		var locksParent bool
		require.NoError(w, w.db.QueryRow("SELECT 0 /*!80000 + 1 */").Scan(&locksParent))
		if !locksParent {
			w.current(meta.NeedReferences)
		}
		require.NoError(w, reader.Commit())
		require.NoError(w, <-done)
		assert.Len(w, w.current(meta.NeedReferences).References, 1)
	})
}

func TestAReferringTableThatDDLHasLocked(t *testing.T) {
	w := newWatched(t, schema.MySQL, "mysql", testenv.MariaDB(t))
	w.run(w.child("line"))
	for _, until := range []string{"SHOW WARNINGS", "SHOW CREATE TABLE `line`"} { // the cache knows the key only in the second round
		reader := w.begin("SELECT * FROM tally")
		tx := w.begin()
		done := w.blocked("RENAME TABLE line TO u, u TO line, tally TO u, u TO tally")
		finish := sync.OnceFunc(func() { assert.NoError(t, errors.Join(reader.Commit(), <-done)) })
		table, err := w.cache.Current(t.Context(), queryFunc(func(ctx context.Context, query string, args ...any) ([][]any, error) {
			if query == until {
				finish()
			}
			return tx.Query(ctx, query, args...)
		}), "", "acct", meta.NeedReferences)
		require.NoError(t, errors.Join(err, tx.Rollback()))
		finish()
		assert.Len(t, table.References, 1, until)
	}
}

func TestSessionsWithOtherPlansShareATable(t *testing.T) {
	w := watchPostgres(t)
	w.run("ALTER TABLE acct ALTER n SET DEFAULT 1")
	assert.Same(t, w.current(meta.NeedTable), w.current(meta.NeedTable, "SET enable_indexscan = off"))
}

// MySQL counts a DDL statement when it starts. A transaction that blocks the statement therefore sees the new count
// together with the old schema.
func TestAMigrationWaitsForTheProbesLock(t *testing.T) {
	watchEach(t, func(w *watched) {
		table := w.cached()
		tx := w.begin()
		require.True(w, w.confirm(tx, table, w.cache.Probe(table, meta.NeedReferences)))
		done := w.blocked(w.trigger("late"))
		require.True(w, w.confirm(tx, table, w.cache.Probe(table, meta.NeedReferences)))
		require.NoError(w, tx.Commit())
		require.NoError(w, <-done)
		assert.NotEmpty(w, w.current(meta.NeedTable).Hazards)
	})
}

func TestAProbeLeavesTheSessionAlone(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		tx := w.begin("DO LAST_INSERT_ID(7)")
		w.send(tx, w.cache.Probe(w.cached(), meta.NeedReferences))
		w.run("UPDATE tally SET n = 5", "INSERT INTO acct (n) VALUES (1)")
		var n, id int
		require.NoError(w, tx.QueryRow("SELECT n, LAST_INSERT_ID() FROM tally").Scan(&n, &id))
		assert.Equal(w, []int{5, 7}, []int{n, id})
	})
}

func TestLockHoldersMakeProbesCheaper(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		table := w.cached()
		tx := w.begin()
		full := w.cache.Probe(table, meta.NeedTable)
		releases := []func(){full.Hold(), full.Hold(), full.Hold()}
		var short meta.Probe
		require.Eventually(w, func() bool {
			fresh := w.confirm(tx, table, full)
			short = w.cache.Probe(table, meta.NeedTable)
			return fresh && len(short.Queries) < len(full.Queries)
		}, time.Minute, time.Millisecond)
		assert.True(w, w.confirm(tx, table, short))
		for _, release := range releases {
			release()
		}
		require.NoError(w, tx.Commit())
		w.run(w.trigger("late"))
		assert.False(w, w.confirm(w.begin(), table, short), "the holders left before this probe had the lock")
	})
}

func TestHeldTablesHaveShortProbesUnlessTheyHaveChanged(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		table := w.cached()
		full := len(w.cache.Probe(table, meta.NeedTable).Queries)
		shortened := func() (short bool) {
			tx := w.begin()
			assert.NoError(w, w.cache.HoldTables(w.Context(), tx, []*schema.Table{table}, func() {
				short = len(w.cache.Probe(table, meta.NeedTable).Queries) < full
			}))
			assert.NoError(w, tx.Commit())
			return short
		}
		require.Eventually(w, shortened, time.Minute, time.Millisecond)
		assert.Len(w, w.cache.Probe(table, meta.NeedTable).Queries, full)
		w.run(w.trigger("late"))
		assert.False(w, shortened())
	})
}

func TestAProxyThatRefusesSHOW(t *testing.T) {
	watchMySQL(t, func(w *watched) {
		proxy := queryFunc(func(ctx context.Context, query string, args ...any) ([][]any, error) {
			if strings.HasPrefix(query, "SHOW GLOBAL") || strings.HasPrefix(query, "SHOW CREATE") {
				return nil, &mysql.MySQLError{Number: 1105, Message: "unsupported"}
			}
			return w.db.Query(ctx, query, args...)
		})
		cache := meta.New(schema.MySQL)
		for _, migration := range []string{"DO 1", "ALTER TABLE acct DROP note", w.trigger("a"), w.child("line")} {
			w.run(migration)
			table, err := cache.Current(w.Context(), proxy, "", "acct", meta.NeedReferences)
			require.NoError(w, err)
			assert.Equal(w, w.current(meta.NeedReferences), table, migration)
		}
	})
}

func TestATemporaryTableThatHidesACachedOne(t *testing.T) {
	watchEach(t, func(w *watched) {
		_, err := w.cache.Current(w.Context(), w.begin("CREATE TEMPORARY TABLE acct (id INT PRIMARY KEY)"), "", "acct", meta.NeedTable)
		assert.ErrorIs(w, err, meta.ErrNotATable)
	})
}

func TestProbesOfOddNames(t *testing.T) {
	watchEach(t, func(w *watched) {
		const name = `it's a \ "桥" %s?`
		w.run("CREATE TABLE " + w.dialect.Quote(name) + " (id INT PRIMARY KEY)")
		_, err := w.cache.Table(w.Context(), w.db, "", name)
		require.NoError(w, err)
		w.run(strings.Replace(w.trigger("a"), "acct", w.dialect.Quote(name), 1))
		table, err := w.cache.Current(w.Context(), w.begin(), "", name, meta.NeedReferences)
		require.NoError(w, err)
		assert.NotEmpty(w, table.Hazards)
	})
}

func TestASnapshotThatIsOlderThanAMigration(t *testing.T) {
	w := watchPostgres(t)
	w.run(w.child("line"))
	elsewhere := open(t, "pgx", w.dsn)
	const trigger = "CREATE TRIGGER quiet BEFORE UPDATE ON acct FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"
	for migration, need := range map[string]meta.Need{
		"ALTER TABLE acct DROP note": meta.NeedTable, trigger: meta.NeedTable, w.child("other"): meta.NeedReferences,
	} {
		w.current(need)
		tx := w.begin("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
		w.run(migration)
		for _, fresh := range []bool{false, true} {
			p := w.cache.Probe(w.cached(), need)
			p.Outside = elsewhere
			assert.Equal(t, fresh, w.confirm(tx, w.cached(), p), migration)
		}
		known := w.cached()
		assert.Same(t, known, w.current(need), migration)

		_, err := w.cache.Current(t.Context(), tx, "", "acct", need)
		require.NoError(t, err)
		assert.Equal(t, known, w.current(need), "others do not get what was read through the snapshot")
		require.NoError(t, tx.Rollback())
	}
}

func TestSQLiteNeedsNoProbe(t *testing.T) {
	db := openSQLite(t, "CREATE TABLE t (id INT PRIMARY KEY)")
	cache := meta.New(schema.SQLite)
	for columns := 1; columns <= 2; columns++ {
		table, err := cache.Current(t.Context(), db, "", "t", meta.NeedReferences)
		require.NoError(t, err)
		assert.Len(t, table.Columns, columns)
		assert.Zero(t, cache.Probe(table, meta.NeedReferences))
		_, err = db.Exec(fmt.Sprint("ALTER TABLE t ADD c", columns))
		require.NoError(t, err)
	}
}

func TestNeedOf(t *testing.T) {
	table := &schema.Table{
		Columns: []schema.Column{{Name: "id"}, {Name: "code"}, {Name: "kind"}, {Name: "n"}}, PrimaryKey: []string{"id"},
		Unique:     []schema.UniqueKey{{Columns: []schema.UniqueColumn{{Name: "code"}}}},
		References: []schema.Reference{{To: []string{"kind"}}},
	}
	assert.Equal(t, meta.NeedReferences, meta.NeedOf(table, true, nil))
	assert.Equal(t, meta.NeedTable, meta.NeedOf(table, false, []string{"n"}))
	for _, column := range []string{"id", "CODE", "kind"} {
		assert.Equal(t, meta.NeedReferences, meta.NeedOf(table, false, []string{"n", column}), column)
	}
	table.Columns[1].Generated = true
	assert.Equal(t, meta.NeedReferences, meta.NeedOf(table, false, []string{"n"}))
	assert.Equal(t, meta.NeedTable, meta.NeedOf(table, false, nil))
}

func TestProbesOfPostgresDoNotScanAllIndexes(t *testing.T) {
	w := watchPostgres(t)
	plan, err := w.db.Query(t.Context(), "EXPLAIN "+w.cache.Probe(w.current(meta.NeedTable), meta.NeedTable).Queries[0])
	require.NoError(t, err)
	assert.NotContains(t, fmt.Sprint(plan), "Seq Scan on pg_index")
}

func TestProbesOfMySQLReadTheCountersOnce(t *testing.T) {
	w := newWatched(t, schema.MySQL, "mysql", testenv.MySQL(t))
	w.as("SELECT, INSERT, UPDATE, DELETE ON acct")
	for need, source := range map[meta.Need]string{meta.NeedTable: "performance_schema", meta.NeedReferences: "SHOW GLOBAL"} {
		queries := w.cache.Probe(w.cached(), need).Queries
		require.Len(t, queries, 2)
		assert.Contains(t, queries[1], source)
	}
}
