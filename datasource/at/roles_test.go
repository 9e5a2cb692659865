package at_test

import (
	"context"
	"database/sql/driver"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
)

// tenancy is a service whose login is subject to row-level security, and can switch to two roles. The roles have no
// privileges on undo_log. In the tests' SQL, they are called ANN and BOB.
type tenancy struct {
	*env
	// owner is the same database, opened by the tables' owner.
	owner *env
	names *strings.Replacer
	// hook is SQL that runs, unseen by AT, before the application reuses a connection.
	hook string
}

func newTenancy(t *testing.T) *tenancy {
	e := onPostgres(t, settings{})
	const grant = "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO USER"
	ann := e.createUser(grant)
	bob := e.createUser(grant)
	login := e.createUser(grant, "ALTER ROLE USER LOGIN NOINHERIT PASSWORD 'secret'", "GRANT "+ann+", "+bob+" TO USER",
		"GRANT ALL ON undo_log TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
	cfg, err := pgx.ParseConfig(e.dsn)
	require.NoError(t, err)
	cfg.User, cfg.Password = login, "secret"
	y := &tenancy{owner: e, names: strings.NewReplacer("ANN", ann, "BOB", bob)}
	connector := stdlib.GetConnector(*cfg, stdlib.OptionResetSession(func(ctx context.Context, c *pgx.Conn) (err error) {
		if ctx.Value(y) != nil {
			_, err = c.Exec(ctx, y.names.Replace(y.hook))
		}
		return err
	}))
	y.env = e.reopen(settings{asWritten: true, wrap: func(driver.Connector) driver.Connector { return connector }})
	y.db.SetMaxOpenConns(1)
	t.Cleanup(func() { e.in(t) })
	return y
}

const allDocs = "SELECT * FROM doc ORDER BY id"

// reset creates the table doc with new policies.
func (y *tenancy) reset(t *testing.T, ddl string) (rows string) {
	y.owner.in(t).tc.forget()
	y.in(t).tc.forget()
	y.run(y.names.Replace(`DELETE FROM undo_log; DROP TABLE IF EXISTS doc, team CASCADE;
		CREATE TABLE team (name text PRIMARY KEY); INSERT INTO team VALUES ('ANN'), ('BOB');
		CREATE TABLE doc (id int PRIMARY KEY, team text, n int); ALTER TABLE doc ENABLE ROW LEVEL SECURITY;
		INSERT INTO doc VALUES (1, 'ANN', 0), (2, 'ANN', 0), (3, 'BOB', 0);` + ddl))
	y.exec(t.Context(), "RESET ROLE")
	return y.dump(allDocs)
}

func (y *tenancy) split(script string) []string { return strings.Split(y.names.Replace(script), "; ") }

// tryRollback rolls back the only branch of a transaction.
func (e *env) tryRollback(xid string) (protocol.BranchStatus, error) {
	return e.connector.Resource().Rollback(e.t.Context(), e.tc.branchesOf(xid)[0])
}

const (
	byRole    = "CREATE POLICY own ON doc USING (team = current_user);"
	bySetting = "CREATE POLICY own ON doc USING (team = current_setting('app.team', true));"
	onlyAdmin = "CREATE POLICY admin ON doc AS RESTRICTIVE FOR DELETE USING (current_setting('app.admin', true) = 'yes');"
	setTeam   = "SET LOCAL app.team = 'ANN'; "
	setRole   = "SELECT set_config('role', 'ANN', true); "
	addDoc    = "INSERT INTO doc VALUES (4, 'ANN', 0)"
	editDocs  = addDoc + "; UPDATE doc SET n = n + 1; DELETE FROM doc WHERE id = 2"
)

func TestRollbackHasTheSessionOfEachStatement(t *testing.T) {
	y := newTenancy(t)
	y.run(`CREATE SCHEMA auth; GRANT USAGE ON SCHEMA auth TO PUBLIC;
		CREATE FUNCTION auth."Inner"() RETURNS text LANGUAGE sql STABLE AS $$ SELECT current_setting('app.team', true) $$;
		CREATE FUNCTION nested() RETURNS text LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN auth."Inner"(); END $$;
		CREATE FUNCTION claim(name text) RETURNS text LANGUAGE sql STABLE AS $$ SELECT current_setting('app.' || name, true) $$;
		CREATE FUNCTION login(name text) RETURNS text LANGUAGE sql AS $$ SELECT set_config('role', name, true) $$`)
	for name, c := range map[string]struct{ ddl, earlier, hook, script string }{
		"SET LOCAL ROLE": {ddl: byRole, script: "SET LOCAL ROLE ANN; " + editDocs},
		"set_config":     {ddl: byRole, script: setRole + editDocs},
		"an earlier SET": {ddl: byRole, earlier: "SET ROLE ANN", script: editDocs},
		"a pool hook":    {ddl: byRole, hook: "SET ROLE ANN", script: editDocs},
		"two roles":      {ddl: byRole, script: setRole + editDocs + "; SELECT login('BOB'); INSERT INTO doc VALUES (5, 'BOB', 0)"},
		"a role that ends": {ddl: byRole + "REVOKE ALL ON team FROM ANN",
			script: "INSERT INTO team VALUES ('a'); " + setRole + editDocs + "; RESET ROLE; INSERT INTO team VALUES ('b')"},
		"a savepoint":      {ddl: byRole, script: setRole + "SAVEPOINT s; SELECT login('BOB'); UPDATE doc SET n = 7; ROLLBACK TO s; " + editDocs},
		"nested functions": {ddl: "CREATE POLICY own ON doc USING (team = nested())", script: setTeam + editDocs},
		"a computed name":  {ddl: "CREATE POLICY own ON doc USING (team = claim('team'))", script: setTeam + editDocs},
		"a parent's policy": {script: setTeam + editDocs, ddl: `ALTER TABLE team ENABLE ROW LEVEL SECURITY;
			CREATE POLICY own ON team USING (name = nested()); CREATE POLICY own ON doc USING (team IN (TABLE team))`},
		"a view": {script: setTeam + editDocs,
			ddl: "CREATE VIEW mine AS SELECT * FROM team WHERE name = nested(); CREATE POLICY own ON doc USING (team IN (TABLE mine))"},
		"an admin": {ddl: bySetting + onlyAdmin, script: setTeam + "SET LOCAL app.admin = 'yes'; " + editDocs},
	} {
		t.Run(name, func(t *testing.T) {
			before := y.reset(t, c.ddl)
			y.db.SetMaxIdleConns(0) // Force a new connection, on which AT has seen no session changes.
			y.db.SetMaxIdleConns(1)
			y.exec(t.Context(), "SELECT 1")
			ctx, x := y.global()
			if c.earlier != "" {
				y.exec(t.Context(), y.names.Replace(c.earlier))
			}
			y.hook = c.hook
			if c.hook != "" {
				ctx = context.WithValue(ctx, y, true)
			}
			require.NoError(t, y.transact(ctx, y.split(c.script)...))
			require.NotEqual(t, before, y.dump(allDocs))
			y.tc.rollback(x) // If a role stayed set on its connection, the next case could not read its undo record.
			require.Equal(t, before, y.dump(allDocs))
			require.Equal(t, "2\n", y.dump("SELECT count(*) FROM team"))
		})
	}
	t.Run("a setting that was never set", func(t *testing.T) {
		before := y.reset(t, "CREATE POLICY own ON doc USING (team = COALESCE(current_setting('app.team', true), team))")
		y.db.SetMaxIdleConns(0)
		for _, script := range []string{setTeam + editDocs, editDocs} {
			ctx, x := y.global()
			require.NoError(t, y.transact(ctx, y.split(script)...))
			y.tc.rollback(x)
			require.Equal(t, before, y.dump(allDocs))
		}
	})
}

func TestWhatARoleCannotUndoIsRefused(t *testing.T) {
	y := newTenancy(t)
	const restrict = byRole + "CREATE POLICY more ON doc AS RESTRICTIVE "
	for name, c := range map[string]struct{ ddl, statement string }{
		"only admins delete": {byRole + onlyAdmin, addDoc},
		"without a key":      {byRole + onlyAdmin + "ALTER TABLE doc DROP CONSTRAINT doc_pkey", addDoc},
		"only drafts change": {restrict + "FOR UPDATE USING (n = 0) WITH CHECK (true)", "UPDATE doc SET n = 1"},
		"only new ids":       {restrict + "FOR INSERT WITH CHECK (id > 3)", "DELETE FROM doc"},
		"its own permission": {statement: "DELETE FROM doc WHERE id = 1", ddl: `CREATE FUNCTION allowed() RETURNS bool
			LANGUAGE sql STABLE SECURITY DEFINER AS 'SELECT EXISTS (SELECT FROM doc WHERE id = 1)'; CREATE POLICY own ON doc USING (allowed())`},
	} {
		t.Run(name, func(t *testing.T) {
			before := y.reset(t, c.ddl)
			ctx, _ := y.global()
			err := y.transact(ctx, y.split(setRole+c.statement)...)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
			require.ErrorContains(t, err, "row-level security")

			ctx, x := y.owner.global() // The owner's own role can undo the change.
			require.NoError(t, y.owner.transact(ctx, y.split(setRole+c.statement)...))
			y.owner.tc.rollback(x)
			require.Equal(t, before, y.dump(allDocs))
		})
	}
}

func TestHiddenRowsAreNotTakenForUndone(t *testing.T) {
	y := newTenancy(t)
	const secureLog = "ALTER TABLE undo_log ENABLE ROW LEVEL SECURITY;"
	const openLog = "ALTER TABLE undo_log DISABLE ROW LEVEL SECURITY; DROP POLICY IF EXISTS a ON undo_log; DROP POLICY IF EXISTS b ON undo_log"
	for name, c := range map[string]struct{ statement, meanwhile, repair string }{
		"a moved row":       {addDoc, "UPDATE doc SET team = 'BOB' WHERE id = 4", "DELETE FROM doc WHERE id = 4"},
		"a lost permission": {addDoc, "DROP POLICY own ON doc", bySetting},
		"an update":         {"UPDATE doc SET n = 1", "DROP POLICY own ON doc", bySetting},
		"a new policy":      {addDoc, onlyAdmin, "DROP POLICY admin ON doc"},
		"a hidden record":   {addDoc, secureLog + "CREATE POLICY a ON undo_log FOR INSERT WITH CHECK (true)", openLog},
		"a lasting record": {addDoc, secureLog +
			"CREATE POLICY a ON undo_log USING (true); CREATE POLICY b ON undo_log AS RESTRICTIVE FOR DELETE USING (false)", openLog},
	} {
		t.Run(name, func(t *testing.T) {
			before := y.reset(t, bySetting+openLog)
			ctx, x := y.global()
			require.NoError(t, y.transact(ctx, y.split(setTeam+c.statement)...))
			y.run(y.names.Replace(c.meanwhile))
			status, err := y.tryRollback(x)
			require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status, err)
			require.Regexp(t, "row-level security|policies", err.Error())
			y.run(c.repair)
			if name == "a moved row" { // the repair has undone the row
				y.tc.resolve(x)
			}
			y.tc.rollback(x)
			require.Equal(t, before, y.dump(allDocs))
		})
	}
	t.Run("a lost privilege", func(t *testing.T) {
		y.reset(t, "ALTER ROLE BOB BYPASSRLS;"+openLog)
		ctx, x := y.global()
		require.NoError(t, y.transact(ctx, y.split("SET LOCAL ROLE BOB; "+addDoc)...))
		y.run(y.names.Replace("ALTER ROLE BOB NOBYPASSRLS"))
		_, err := y.tryRollback(x)
		require.ErrorContains(t, err, "row-level security")
	})
	t.Run("the owner needs no permission", func(t *testing.T) {
		before := y.reset(t, byRole+openLog+"; GRANT ALL ON undo_log TO ANN; GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO ANN")
		ctx, x := y.owner.global()
		require.NoError(t, y.owner.transact(ctx, y.split(setRole+editDocs)...))
		y.run("DROP POLICY own ON doc")
		y.owner.tc.rollback(x)
		require.Equal(t, before, y.dump(allDocs))
	})
}

func TestRollbackFindsWhatTheStatementFound(t *testing.T) {
	trusting := settings{asWritten: true, config: func(c *at.Config) { c.TrustedTriggers = "audit" }}
	e := onPostgres(t, trusting, `CREATE SCHEMA a; CREATE EXTENSION ltree SCHEMA a;
		CREATE FUNCTION a.twice(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2 * n';
		CREATE FUNCTION a.derive() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.d = twice(NEW.n); RETURN NEW; END';
		CREATE TABLE a.item (id int PRIMARY KEY, n int, d int); INSERT INTO a.item VALUES (1, 1, 2);
		CREATE TRIGGER derive BEFORE UPDATE ON a.item FOR EACH ROW EXECUTE FUNCTION a.derive();
		CREATE TABLE a.node (path a.ltree PRIMARY KEY, n int); INSERT INTO a.node VALUES ('x', 1), ('x.y', 2);
		CREATE TABLE bill (id int PRIMARY KEY); CREATE TABLE trail (who text);
		CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO trail VALUES (current_setting('app.who')); RETURN NULL; END $$;
		CREATE TRIGGER audit AFTER INSERT OR DELETE ON bill FOR EACH ROW EXECUTE FUNCTION audit()`)
	const all = "SELECT item::text FROM a.item UNION SELECT node::text FROM a.node UNION SELECT bill::text FROM bill ORDER BY 1"
	nodes := []string{"UPDATE a.node SET n = n + 1", "INSERT INTO a.node VALUES ('z', 0)", "DELETE FROM a.node WHERE n = 2"}
	trusting.wrap = func(driver.Connector) driver.Connector {
		return postgresConnector{e.dsn + "&search_path=" + url.QueryEscape("a,public")}
	}
	for name, c := range map[string]struct {
		writer     *env
		statements []string
	}{
		"a trigger's function":   {e, []string{"SET LOCAL search_path = a", "UPDATE item SET n = n + 1"}},
		"a trigger's setting":    {e, []string{"SET LOCAL app.who = 'ann'", "INSERT INTO bill VALUES (1)"}},
		"an operator":            {e, slices.Concat([]string{"SET LOCAL search_path = a"}, nodes)},
		"an operator on no path": {e, nodes},
		"another DSN":            {e.reopen(trusting), slices.Concat(nodes, []string{"UPDATE item SET n = n + 1"})},
	} {
		t.Run(name, func(t *testing.T) {
			before := e.in(t).dump(all)
			ctx, x := c.writer.in(t).global()
			defer c.writer.tc.release(x)
			require.NoError(t, c.writer.transact(ctx, c.statements...))
			_, err := e.connector.Resource().Rollback(t.Context(), c.writer.tc.branchesOf(x)[0])
			require.NoError(t, err)
			require.Equal(t, before, e.dump(all))
		})
	}
}

// Java accepts any trigger or rule. So in the rollback of a Java record, only the row count shows that a trigger or
// rule has skipped the undo.
func TestSkippedInverseIsNoRollback(t *testing.T) {
	check := func(t *testing.T, e *env, statement, skip string) {
		ctx, x := e.global()
		e.exec(ctx, statement)
		e.run("UPDATE undo_log SET context = 'serializer=jackson'")
		e.run(skip)
		status, err := e.tryRollback(x)
		require.Equal(t, protocol.BranchPhaseTwoRollbackFailedUnretryable, status)
		require.ErrorContains(t, err, "let the undo of 1 rows change 0")
	}
	t.Run("SQLite", func(t *testing.T) {
		check(t, onSQLite(t, settings{}, stock...), "DELETE FROM stock WHERE id = 1",
			"CREATE TRIGGER skip BEFORE INSERT ON stock BEGIN SELECT RAISE(IGNORE); END")
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		check(t, onPostgres(t, settings{}, stock...), "INSERT INTO stock (id, n) VALUES (9, 9)",
			"CREATE RULE skip AS ON DELETE TO stock DO INSTEAD UPDATE stock SET note = 'deleted' WHERE id = OLD.id")
	})
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		check(t, e, "UPDATE stock SET n = 77 WHERE id = 1", "CREATE TRIGGER skip BEFORE UPDATE ON stock FOR EACH ROW SET NEW.n = OLD.n")
	})
}
