package datasource_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// AT works even if PgBouncer gives each local transaction a different server session. XA needs one session for each
// connection.
func TestBehindPgBouncer(t *testing.T) {
	t.Parallel()
	server := testenv.PostgreSQL(t)
	prepared(t, "pgx", server)
	direct, err := sql.Open("pgx", server)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, direct.Close()) })
	_, err = direct.Exec("CREATE TABLE item (id INT PRIMARY KEY, n INT)")
	require.NoError(t, err)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	for _, pooled := range []struct {
		by, settings string
		modes        []string
	}{
		{"session", "", []string{"AT", "XA"}},
		{"transaction", "&default_query_exec_mode=exec", []string{"AT"}},
	} {
		db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "pgx", DSN: testenv.PgBouncer(t, server, pooled.by) + pooled.settings, AlsoXA: true})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		for _, mode := range pooled.modes {
			t.Run(mode+" pooled by "+pooled.by, func(t *testing.T) { changesRows(&shop{T: t, tm: c.TM(), driver: "pgx", db: db}, direct, mode == "XA") })
		}
	}
}

// changesRows checks that changes are rolled back and committed, both in a single global transaction and in concurrent
// transactions.
func changesRows(s *shop, direct *sql.DB, xa bool) {
	within := func(ctx context.Context) context.Context {
		if xa {
			return datasource.WithXA(ctx)
		}
		return ctx
	}
	rows := func() (all string) {
		require.NoError(s, direct.QueryRow("SELECT string_agg(id || ':' || n, ' ' ORDER BY id) FROM item").Scan(&all))
		return all
	}
	_, err := direct.Exec("DELETE FROM item; INSERT INTO item VALUES (1, 10), (2, 20), (3, 30), (4, 40), (6, 60), (7, 70)")
	require.NoError(s, err)
	for _, commit := range []bool{false, true} {
		ctx, end := s.begin()
		for _, statement := range firstOfTheirTransactions {
			s.exec(within(ctx), statement)
		}
		end(commit)
		require.Equal(s, map[bool]string{false: "1:10 2:20 3:30 4:40 6:60 7:70", true: "1:11 3:31 4:40 5:50 6:60 7:71"}[commit], rows())
	}
	stop := errors.New("stop")
	var all sync.WaitGroup
	for id := range 8 {
		all.Go(func() {
			for _, outcome := range []error{nil, stop, nil} {
				assert.ErrorIs(s, s.tm.Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
					_, err := s.db.ExecContext(within(ctx), "INSERT INTO item VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET n = item.n + 1", 11+id)
					return errors.Join(err, outcome)
				}), outcome)
			}
		})
	}
	all.Wait()
	require.Eventually(s, func() bool { return rows() == "1:11 3:31 4:40 5:50 6:60 7:71 11:2 12:2 13:2 14:2 15:2 16:2 17:2 18:2" }, testTimeout, 5e6)
}

// The local transaction occupies the pooler's only server session, so a side connection would have to wait for that
// transaction.
func TestTheOnlySessionOfPgBouncer(t *testing.T) {
	server := testenv.PostgreSQL(t)
	admin := withStock(t, "pgx", server,
		"CREATE TABLE line (id INT PRIMARY KEY REFERENCES stock ON DELETE CASCADE) PARTITION BY RANGE (id)",
		"CREATE TABLE rest PARTITION OF line DEFAULT", "INSERT INTO line VALUES (2)",
		"CREATE TABLE late (id INT PRIMARY KEY)", "INSERT INTO late VALUES (2)")
	s := admin.service(datasource.Config{DSN: testenv.PgBouncer(t, server, "transaction", "default_pool_size=1") + "&default_query_exec_mode=exec"})
	for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
		ctx, end := s.begin()
		ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
		defer cancel()
		require.NoError(t, s.explicit(&sql.TxOptions{Isolation: level}, "UPDATE late SET id = id", takeHot, "DELETE FROM stock WHERE id = 2")(ctx))
		end(false)
		assert.Equal(t, 200, admin.number("SELECT SUM(n) FROM stock"))
	}

	ctx, end := s.begin()
	tx, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	require.NoError(t, tx.QueryRow(hotStock).Scan(new(int)))
	admin.exec(t.Context(), "ALTER TABLE late ADD FOREIGN KEY (id) REFERENCES stock ON DELETE CASCADE")
	_, err = tx.Exec("DELETE FROM stock WHERE id = 2")
	assert.ErrorIs(t, err, datasource.ErrRowsMoved, "the snapshot hides the new key")
	assert.Error(t, tx.Commit())
	assert.NoError(t, s.explicit(&sql.TxOptions{Isolation: sql.LevelRepeatableRead}, hotStock, "DELETE FROM stock WHERE id = 2")(ctx))
	end(false)
	assert.Equal(t, 1, admin.number("SELECT COUNT(*) FROM late"))
}

func TestATriggerThatIsYoungerThanTheSnapshotOfTheOnlySession(t *testing.T) {
	server := testenv.PostgreSQL(t)
	admin := withStock(t, "pgx", server, "CREATE TABLE trail (n INT)",
		"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO trail VALUES (1); RETURN NULL; END'",
		"CREATE TABLE line (id INT PRIMARY KEY REFERENCES stock)") // gives stock its first triggers, so that a later trigger does not change stock's row in pg_class
	s := admin.service(datasource.Config{DSN: testenv.PgBouncer(t, server, "transaction", "default_pool_size=1") + "&default_query_exec_mode=exec"})
	ctx, end := s.begin()
	require.NoError(t, s.autocommit(takeHot)(ctx))
	tx, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	require.NoError(t, tx.QueryRow(hotStock).Scan(new(int)))
	admin.exec(t.Context(), "CREATE TRIGGER noted AFTER INSERT ON stock FOR EACH ROW EXECUTE FUNCTION note()")
	_, err = tx.Exec(takeHot)
	require.NoError(t, err, "it does not fire the trigger")
	_, err = tx.Exec("INSERT INTO stock VALUES (3, 1)")
	assert.ErrorIs(t, err, datasource.ErrRowsMoved)
	assert.Error(t, tx.Commit())
	end(false)
	assert.Zero(t, admin.number("SELECT COUNT(*) FROM trail"))
}

func TestAWritingDefaultHidesNoForeignKeyFromTheOnlySession(t *testing.T) {
	server := testenv.PostgreSQL(t)
	admin := withStock(t, "pgx", server, "CREATE TABLE issued (n INT)", "INSERT INTO issued VALUES (0)",
		"CREATE FUNCTION issue() RETURNS int LANGUAGE sql AS 'UPDATE issued SET n = n + 1 RETURNING n'",
		"ALTER TABLE stock ALTER n SET DEFAULT issue()",
		"CREATE TABLE line (id INT PRIMARY KEY REFERENCES stock)", "CREATE TABLE late (id INT PRIMARY KEY)", "INSERT INTO late VALUES (2)")
	dsn := testenv.PgBouncer(t, server, "transaction", "default_pool_size=1") + "&default_query_exec_mode=exec"
	s := admin.service(datasource.Config{DSN: dsn, TrustedTriggers: "issue()"})
	ctx, end := s.begin()
	require.NoError(t, s.autocommit(takeHot)(ctx))
	tx, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	require.NoError(t, tx.QueryRow(hotStock).Scan(new(int)))
	admin.exec(t.Context(), "ALTER TABLE late ADD FOREIGN KEY (id) REFERENCES stock ON DELETE CASCADE")
	_, err = tx.Exec("INSERT INTO stock (id) VALUES (3)")
	require.NoError(t, err, "the default explains its write")
	_, err = tx.Exec("DELETE FROM stock WHERE id = 2")
	assert.ErrorIs(t, err, datasource.ErrRowsMoved)
	assert.Error(t, tx.Commit())
	end(false)
	assert.Equal(t, 1, admin.number("SELECT COUNT(*) FROM late"))
}

func TestANewTriggerThatWritesItsOwnTableOnTheOnlySession(t *testing.T) {
	server := testenv.PostgreSQL(t)
	admin := withStock(t, "pgx", server, "CREATE TABLE line (id INT PRIMARY KEY REFERENCES stock)",
		"CREATE FUNCTION take() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE stock SET n = n - 1 WHERE id = 2; RETURN NULL; END'")
	s := admin.service(datasource.Config{DSN: testenv.PgBouncer(t, server, "transaction", "default_pool_size=1") + "&default_query_exec_mode=exec"})
	for event, statement := range map[string]string{"INSERT": "INSERT INTO stock VALUES (3, 1)", "UPDATE": takeHot} {
		ctx, end := s.begin()
		require.NoError(t, s.autocommit(takeHot)(ctx))
		tx, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		require.NoError(t, err)
		require.NoError(t, tx.QueryRow(hotStock).Scan(new(int)))
		admin.exec(t.Context(), "CREATE TRIGGER taken AFTER "+event+" ON stock FOR EACH ROW WHEN (NEW.id <> 2) EXECUTE FUNCTION take()")
		_, err = tx.Exec(statement)
		assert.ErrorIs(t, err, datasource.ErrRowsMoved, event)
		assert.Error(t, tx.Commit())
		admin.exec(t.Context(), "DROP TRIGGER taken ON stock")
		end(false)
		require.Equal(t, 200, admin.number("SELECT SUM(n) FROM stock"), event)
	}
}

// The server counts some rows of these statements more than once, which must not be mistaken for a new trigger's writes.
func TestOrdinaryWritesInASnapshotOfTheOnlySession(t *testing.T) {
	server := testenv.PostgreSQL(t)
	admin := withStock(t, "pgx", server,
		"CREATE TABLE route (id INT PRIMARY KEY, origin INT REFERENCES stock ON DELETE SET NULL, target INT REFERENCES stock ON DELETE SET NULL)",
		"INSERT INTO route VALUES (1, 2, 2)",
		"CREATE TABLE part (id INT, bin INT, n INT, PRIMARY KEY (id, bin)) PARTITION BY LIST (bin)",
		"CREATE TABLE first PARTITION OF part FOR VALUES IN (1)", "CREATE TABLE rest PARTITION OF part DEFAULT",
		"CREATE TABLE label (id INT PRIMARY KEY, n INT, twice INT)", "CREATE TABLE note (n INT)",
		"CREATE FUNCTION derive() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.twice := NEW.n * 2; RETURN NEW; END'",
		"CREATE TRIGGER derived BEFORE INSERT OR UPDATE ON label FOR EACH ROW EXECUTE FUNCTION derive()")
	s := admin.service(datasource.Config{DSN: testenv.PgBouncer(t, server, "transaction", "default_pool_size=1") + "&default_query_exec_mode=exec"})
	ctx, end := s.begin()
	require.NoError(t, s.explicit(&sql.TxOptions{Isolation: sql.LevelRepeatableRead}, hotStock,
		"UPDATE stock SET n = n", "INSERT INTO stock VALUES (1, 5), (3, 5) ON CONFLICT (id) DO UPDATE SET n = 6",
		"INSERT INTO stock VALUES (1, 5), (4, 5) ON CONFLICT DO NOTHING", "DELETE FROM stock WHERE id = 2",
		"WITH gone AS (DELETE FROM stock WHERE id = 4 RETURNING n) INSERT INTO stock SELECT 5, n FROM gone",
		"INSERT INTO part VALUES (1, 1), (2, 2)", "UPDATE part SET n = 3", "DELETE FROM part",
		"INSERT INTO label (id, n) VALUES (1, 1)", "UPDATE label SET n = 2", "DELETE FROM label", "INSERT INTO note VALUES (1), (1)")(ctx))
	end(false)
	assert.Equal(t, 200, admin.number("SELECT SUM(n) FROM stock"))
	assert.Equal(t, 4, admin.number("SELECT origin + target FROM route"))
}
