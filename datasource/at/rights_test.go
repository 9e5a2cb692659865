package at_test

import (
	"context"
	"crypto/rand"
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// asUser opens the database as a new user with the given grants, in which USER stands for the user's name.
func (e *env) asUser(grants ...string) *env {
	e.t.Helper()
	inner := e.user(grants...)
	return e.reopen(settings{asWritten: true, wrap: func(driver.Connector) driver.Connector { return inner }})
}

// user creates a database user with the given grants, and returns a connector for that user.
func (e *env) user(grants ...string) driver.Connector {
	e.t.Helper()
	user := e.createUser(grants...)
	if e.dialect == schema.PostgreSQL {
		return roleConnector{e.inner, user}
	}
	connector, err := at.NewMySQL(e.login(user))
	require.NoError(e.t, err)
	return connector
}

func (e *env) createUser(grants ...string) string {
	e.t.Helper()
	user := "u" + strings.ToLower(rand.Text()[:12])
	name := "'" + user + "'@'%'"
	create := "CREATE USER " + name + " IDENTIFIED BY 'secret'"
	drop := "DROP USER " + name
	if e.dialect == schema.PostgreSQL {
		name = user
		create = "CREATE ROLE " + name
		drop = "DROP OWNED BY " + name + "; DROP ROLE " + name
	}
	e.run(create)
	e.t.Cleanup(func() { e.run(drop) })
	for _, grant := range grants {
		e.run(strings.ReplaceAll(grant, "USER", name))
	}
	return user
}

// login returns the settings with which a user of createUser connects to MySQL.
func (e *env) login(user string) *mysql.Config {
	cfg := mysql.NewConfig()
	cfg.User = user
	cfg.Passwd = "secret"
	cfg.Net = "tcp"
	cfg.Addr = "127.0.0.1:" + strings.TrimSpace(e.dump("SELECT @@port"))
	cfg.DBName = strings.TrimSpace(e.dump("SELECT DATABASE()"))
	return cfg
}

// roleConnector switches each of a superuser's connections to a role.
type roleConnector struct {
	driver.Connector
	role string
}

func (c roleConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	_, err = conn.(driver.ExecerContext).ExecContext(ctx, "SET ROLE "+c.role, nil)
	return conn, err
}

// If the user may not read the undo table, the error advises granting privileges instead of creating the table.
func TestAnUndoTableThatMayNotBeRead(t *testing.T) {
	check := func(t *testing.T, e *env) {
		err := openOnly(t, e.user("GRANT SELECT ON stock TO USER"), at.Config{Dialect: e.dialect, Coordinator: e.tc, ResourceID: t.Name()})
		require.ErrorIs(t, err, at.ErrNoUndoTable)
		require.ErrorContains(t, err, "grant the user of the data source SELECT, INSERT, UPDATE and DELETE")
	}
	onMySQL(t, settings{}, stock, check)
	check(t, onPostgres(t, settings{}, "CREATE TABLE stock (id INTEGER PRIMARY KEY)"))
}

// AT refuses a change before it runs if the user lacks the privileges to undo it.
func TestMissingRightsAreNamed(t *testing.T) {
	check := func(t *testing.T, e *env) {
		before := e.dump(allStock)
		undoLog := "GRANT SELECT, INSERT, UPDATE, DELETE ON undo_log TO USER"
		if e.dialect == schema.PostgreSQL {
			undoLog += "; GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER"
		}
		statements := map[string]string{"INSERT": "INSERT INTO stock (id, n, note) VALUES (9, 9, 'new')", "DELETE": "DELETE FROM stock WHERE id = 1", "UPDATE": "UPDATE stock SET n = 0 WHERE id = 1"}
		for _, c := range []struct {
			grants  []string
			refused map[string]string
		}{
			{[]string{undoLog, "GRANT SELECT, INSERT, UPDATE, DELETE ON stock TO USER"}, nil},
			{[]string{undoLog, "GRANT SELECT, INSERT, UPDATE ON stock TO USER"}, map[string]string{"INSERT": "lacks the right DELETE"}},
			{[]string{undoLog, "GRANT SELECT, DELETE, UPDATE ON stock TO USER"}, map[string]string{"DELETE": "lacks the right INSERT (id"}},
			{[]string{undoLog, "GRANT SELECT, DELETE, UPDATE, INSERT (id, n) ON stock TO USER"}, map[string]string{"DELETE": "lacks the right INSERT (note"}},
			{[]string{strings.Replace(undoLog, ", DELETE", "", 1), "GRANT SELECT, INSERT, UPDATE, DELETE ON stock TO USER"},
				map[string]string{"INSERT": "table undo_log: the user", "UPDATE": "lacks the right DELETE", "DELETE": "undo_log"}},
		} {
			if e.dialect == schema.MySQL { // A DELETE needs a view of all foreign keys.
				c.grants = append(c.grants, "GRANT REFERENCES ON * TO USER")
			}
			limited := e.asUser(c.grants...)
			for verb, statement := range statements {
				if strings.Contains(c.grants[1], verb) || c.refused[verb] != "" {
					ctx, x := limited.global()
					_, err := limited.db.ExecContext(ctx, statement)
					if why := c.refused[verb]; why != "" {
						require.ErrorIs(t, err, sqlparse.ErrUnsupported, "%s with %s", statement, c.grants)
						assert.ErrorContains(t, err, why)
						continue
					}
					if verb == "INSERT" && strings.Contains(c.grants[1], "INSERT (") {
						continue
					}
					require.NoError(t, err, "%s with %s", statement, c.grants)
					limited.tc.rollback(x)
					assert.Equal(t, before, e.dump(allStock))
				}
			}
		}
	}
	onMySQL(t, settings{}, stock, check)
	t.Run("PostgreSQL", func(t *testing.T) { check(t, onPostgres(t, settings{}, stock...)) })
}

// If the user may not read a column, AT refuses only the statements that change that column or delete rows. On
// PostgreSQL, the user must be allowed to read the whole table to learn which rows have changed.
func TestColumnsThatMayNotBeRead(t *testing.T) {
	grants := []string{"GRANT SELECT, INSERT, UPDATE, DELETE ON undo_log TO USER", "GRANT SELECT (id, n), INSERT, UPDATE, DELETE ON stock TO USER"}
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		limited := e.asUser(grants...)
		ctx, x := limited.global()
		limited.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		limited.exec(ctx, "INSERT INTO stock (id, n, note) VALUES (9, 9, 'new')")
		for _, statement := range []string{"DELETE FROM stock WHERE id = 1", "UPDATE stock SET note = 'x' WHERE id = 1"} {
			_, err := limited.db.ExecContext(ctx, statement)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
			require.ErrorContains(t, err, "lacks the right SELECT")
		}
		limited.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		e := onPostgres(t, settings{}, stock...)
		for _, missing := range []string{"SELECT", "USAGE"} {
			limited := e.asUser(grants...)
			ctx, _ := limited.global()
			_, err := limited.db.ExecContext(ctx, "UPDATE stock SET n = 0")
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
			require.ErrorContains(t, err, "lacks the right "+missing)
			grants[1] = "GRANT SELECT, UPDATE ON stock TO USER" // The privilege on the sequence is still missing.
		}
	})
}

// A privilege that is granted after a refusal takes effect at once.
func TestGrantedRightsCount(t *testing.T) {
	e := onPostgres(t, settings{}, stock...)
	limited := e.asUser("GRANT SELECT, INSERT, UPDATE ON stock TO USER", "GRANT SELECT, INSERT, UPDATE, DELETE ON undo_log TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
	ctx, x := limited.global()
	_, err := limited.db.ExecContext(ctx, "INSERT INTO stock (id, n) VALUES (9, 9)")
	require.ErrorIs(t, err, sqlparse.ErrUnsupported)
	e.run("GRANT DELETE ON stock TO PUBLIC")
	limited.exec(ctx, "INSERT INTO stock (id, n) VALUES (9, 9)")
	limited.tc.rollback(x)
}

// Phase two sees the same rows under row-level security as the original statement did, whatever its own session's
// settings are.
func TestRowLevelSecurity(t *testing.T) {
	e := onPostgres(t, settings{},
		"CREATE TABLE bill (id INT PRIMARY KEY, tenant TEXT, total INT)", "INSERT INTO bill VALUES (1, 'a', 1), (2, 'b', 2)",
		"ALTER TABLE bill ENABLE ROW LEVEL SECURITY",
		"CREATE FUNCTION tenant() RETURNS text LANGUAGE sql STABLE AS $$ SELECT current_setting('app.tenant', true) $$",
		"CREATE POLICY own ON bill USING (tenant = tenant() AND total < current_setting('app.most')::int)",
		"CREATE TABLE trail (id INT PRIMARY KEY)", "ALTER TABLE trail ENABLE ROW LEVEL SECURITY",
		"CREATE POLICY reads ON trail FOR SELECT USING (true)", "CREATE POLICY adds ON trail FOR INSERT WITH CHECK (true)",
		"CREATE TABLE hidden (id INT PRIMARY KEY)", "ALTER TABLE hidden ENABLE ROW LEVEL SECURITY",
		"CREATE POLICY computed ON hidden USING (current_setting('app.' || id) = 'x')")
	before := e.dump("SELECT * FROM bill ORDER BY id")
	limited := e.asUser("GRANT ALL ON ALL TABLES IN SCHEMA public TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
	ctx, x := limited.global()
	for tenant, id := range map[string]int{"a": 3, "b": 4} {
		tx, err := limited.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "SELECT set_config('app.tenant', $1, true), set_config('app.most', '100', true)", tenant)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE bill SET total = total + 1")
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "INSERT INTO bill VALUES ($1, $2, 7)", id, tenant)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "DELETE FROM bill WHERE id < 3")
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
	}
	assert.Equal(t, "3|a|7\n4|b|7\n", e.dump("SELECT * FROM bill ORDER BY id"))
	for statement, why := range map[string]string{
		"INSERT INTO trail VALUES (1)":  "no row-level security policy lets the user UPDATE its rows",
		"INSERT INTO hidden VALUES (1)": "the row-level security policy computed reads a setting whose name is computed",
	} {
		_, err := limited.db.ExecContext(ctx, statement)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
		assert.ErrorContains(t, err, why)
		assert.ErrorContains(t, err, "BYPASSRLS")
	}
	limited.tc.rollback(x)
	assert.Equal(t, before, e.dump("SELECT * FROM bill ORDER BY id"))
}

// An INSERT can be rolled back even if the user cannot read a referring table. But the rollback must fail while rows of
// that table refer to the inserted rows.
func TestRowsThatReferUnseenAreKept(t *testing.T) {
	const columns = " (id INT PRIMARY KEY, parent INT REFERENCES parent ON DELETE "
	for name, c := range map[string]struct {
		child string
		ddl   []string
	}{
		"a policy that needs a setting": {"child", []string{
			"CREATE TABLE child" + columns + "CASCADE)", "GRANT ALL ON child TO PUBLIC", "ALTER TABLE child ENABLE ROW LEVEL SECURITY",
			"CREATE POLICY own ON child USING (id = current_setting('app.id')::int)"}},
		"no privilege on the table": {"child", []string{"CREATE TABLE child" + columns + "SET NULL)"}},
		"no privilege on the schema": {"other.child", []string{
			"CREATE SCHEMA other", "CREATE TABLE other.child" + columns + "CASCADE)", "GRANT ALL ON other.child TO PUBLIC"}},
		"partitions": {"child", []string{
			"CREATE TABLE child" + columns + "CASCADE) PARTITION BY RANGE (id)", "CREATE TABLE rest PARTITION OF child DEFAULT"}},
		"a policy of the table itself": {"parent", []string{
			"ALTER TABLE parent ENABLE ROW LEVEL SECURITY", "CREATE POLICY own ON parent USING (id < 7)"}},
	} {
		t.Run(name, func(t *testing.T) {
			e := onPostgres(t, settings{}, append([]string{"CREATE TABLE parent" + columns + "CASCADE)"}, c.ddl...)...)
			limited := e.asUser("GRANT ALL ON parent, undo_log TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
			ctx, x := limited.global()
			limited.exec(ctx, "INSERT INTO parent VALUES (1, NULL), (2, 1)")
			e.run("INSERT INTO " + c.child + " VALUES (7, 2)")
			status, err := limited.connector.Resource().Rollback(t.Context(), limited.tc.branchesOf(x)[0])
			require.ErrorContains(t, err, "the rollback waits until they are deleted")
			assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
			assert.Equal(t, "7|2\n", e.dump("SELECT * FROM "+c.child+" WHERE id = 7"))
			e.run("DELETE FROM " + c.child + " WHERE id = 7")
			limited.tc.rollback(x)
			assert.Empty(t, e.dump("SELECT * FROM parent"))
		})
	}
}

// If the user cannot read a referring table, the rollback needs the server's statistics to detect that it would delete
// rows there. Without statistics, it fails and changes nothing.
func TestUnseenRowsWithoutStatistics(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE parent (id INT PRIMARY KEY)",
		"CREATE TABLE child (id INT PRIMARY KEY, parent INT REFERENCES parent ON DELETE CASCADE)")
	e.run("ALTER DATABASE " + strings.TrimSpace(e.dump("SELECT quote_ident(current_database())")) + " SET track_counts = off")
	limited := e.asUser("GRANT ALL ON parent, undo_log TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
	ctx, x := limited.global()
	limited.exec(ctx, "INSERT INTO parent VALUES (1)")
	e.run("INSERT INTO child VALUES (7, 1)")
	_, err := limited.connector.Resource().Rollback(t.Context(), limited.tc.branchesOf(x)[0])
	require.ErrorContains(t, err, "track_counts")
	assert.Equal(t, "7|1\n", e.dump("SELECT * FROM child"))
}

// MariaDB's catalogue hides the rules of a foreign key from a user who has only table-level privileges.
func TestForeignKeysWithRightsOnSingleTables(t *testing.T) {
	testenv.Together(t, partsOnMySQL(settings{}, []string{
		"CREATE TABLE parent (id INT PRIMARY KEY, n INT)", "INSERT INTO parent VALUES (1, 0), (2, 0)",
		"CREATE TABLE child (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE)",
		"INSERT INTO child VALUES (7, 1)",
	}, func(t *testing.T, e *env) {
		const all = "GRANT SELECT, INSERT, UPDATE, DELETE ON "
		isMariaDB := strings.Contains(e.dump("SELECT VERSION()"), "MariaDB")
		grants := []string{all + "undo_log TO USER", all + "parent TO USER", all + "child TO USER"}
		if !isMariaDB { // Only MariaDB lets AT rule out further, hidden foreign keys.
			grants = append(grants, "GRANT REFERENCES ON * TO USER")
		}
		limited := e.asUser(grants...)
		ctx, x := limited.global()
		limited.exec(ctx, "DELETE FROM parent WHERE id = 1")
		require.Empty(t, e.dump("SELECT * FROM child"))
		limited.tc.rollback(x)
		require.Equal(t, "7|1\n", e.dump("SELECT * FROM child"))

		if !isMariaDB {
			return
		}
		// Any privilege on the table reveals its definition, but a rollback could not read its rows.
		limited = e.asUser(all+"undo_log TO USER", all+"parent TO USER", "GRANT INSERT ON child TO USER")
		ctx, x = limited.global()
		limited.exec(ctx, "UPDATE parent SET n = 1 WHERE id = 1")
		for _, statement := range []string{"DELETE FROM parent WHERE id = 1", "INSERT INTO parent VALUES (3, 0)"} {
			_, err := limited.db.ExecContext(ctx, statement)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
			require.ErrorContains(t, err, "GRANT SELECT ON `child`")
		}
		limited.tc.rollback(x)
		assert.Equal(t, "7|1\n", e.dump("SELECT * FROM child"))
	}))
}
