package at_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// migration is DDL that another program runs while the data source has the table acct in its cache, and the statement
// that follows it. Statements are separated by " / ".
type migration struct {
	// ddl is used for each dialect whose own field is empty. If both are empty, the case is skipped for that dialect.
	ddl, mysql, postgres, sqlite string
	statement                    string
	// refused is a part of the error, if the statement must be refused.
	refused string
}

const (
	migrationUpdate = "UPDATE acct SET n = n + 1 WHERE id = 1"
	migrationDelete = "DELETE FROM acct WHERE id = 1"
)

func migrationChild(key string) string {
	return "DROP TABLE line / CREATE TABLE line (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES " + key +
		") / INSERT INTO line VALUES (1, 1)"
}

func migrationTrigger(event, statement string) migration {
	head := "CREATE TRIGGER counts AFTER " + event + " FOR EACH ROW "
	return migration{
		mysql: head + "UPDATE tally SET n = n + 1", sqlite: head + "BEGIN UPDATE tally SET n = n + 1; END",
		postgres: "CREATE OR REPLACE FUNCTION counts() RETURNS trigger LANGUAGE plpgsql " +
			"AS 'BEGIN UPDATE tally SET n = n + 1; RETURN NULL; END' / " + head + "EXECUTE FUNCTION counts()",
		statement: statement, refused: "trigger",
	}
}

var migrationsByOthers = map[string]migration{
	"a cascade":               {ddl: migrationChild("acct (id) ON DELETE CASCADE"), statement: migrationDelete},
	"a cascade below a child": {ddl: migrationChild("card (id) ON DELETE CASCADE"), statement: migrationDelete},
	"a key that sets NULL":    {ddl: migrationChild("acct (id) ON DELETE SET NULL"), statement: migrationDelete},
	"a trigger on UPDATE":     migrationTrigger("UPDATE ON acct", migrationUpdate),
	"a trigger on INSERT":     migrationTrigger("INSERT ON acct", "INSERT INTO acct (id, n) VALUES (3, 30)"),
	"a trigger on a child":    migrationTrigger("INSERT ON card", migrationDelete),
	"a wider type": {
		mysql:     "ALTER TABLE acct MODIFY n DOUBLE / UPDATE acct SET n = 1234567.891",
		postgres:  "ALTER TABLE acct ALTER n TYPE FLOAT8 / UPDATE acct SET n = 1234567.891",
		statement: migrationUpdate,
	},
	"a dropped column, UPDATE": {ddl: "ALTER TABLE acct DROP note", statement: migrationUpdate},
	"a dropped column, DELETE": {ddl: "ALTER TABLE acct DROP note", statement: migrationDelete},
	"a dropped column, INSERT": {ddl: "ALTER TABLE acct DROP note", statement: "INSERT INTO acct (id, n) VALUES (3, 30)"},
	"a new column":             {ddl: "ALTER TABLE acct ADD more INT / UPDATE acct SET more = 7", statement: migrationDelete},
	"a new column of a child":  {ddl: "ALTER TABLE card ADD more INT / UPDATE card SET more = 7", statement: migrationDelete},
	"a column that follows updates": {
		mysql:     "ALTER TABLE acct ADD seen DATETIME DEFAULT '2001-01-01' ON UPDATE CURRENT_TIMESTAMP",
		statement: migrationUpdate,
	},
	"a unique index": {
		mysql:     "CREATE UNIQUE INDEX one ON acct (note)",
		statement: "INSERT INTO acct VALUES (3, 30, 'a') ON DUPLICATE KEY UPDATE n = 0",
	},
	"a rule": {
		postgres:  "CREATE RULE counts AS ON UPDATE TO acct DO ALSO UPDATE tally SET n = tally.n + 1",
		statement: migrationUpdate, refused: "rule",
	},
	"another table of the name": {
		ddl: "DROP TABLE card / DROP TABLE acct / CREATE TABLE card (id INT, acct INT) / " +
			"CREATE TABLE acct (id INT, n INT, note VARCHAR(20) PRIMARY KEY) / INSERT INTO acct VALUES (1, 1, 'a'), (1, 2, 'b')",
		statement: migrationUpdate,
	},
}

func (e *env) migrate(ddl string) {
	e.t.Helper()
	for statement := range strings.SplitSeq(ddl, " / ") {
		e.run(statement)
	}
}

// beforeMigration recreates the tables, and changes them through the data source so that their definitions are cached.
func (e *env) beforeMigration() {
	e.migrate("DROP TABLE IF EXISTS line / DROP TABLE IF EXISTS card / DROP TABLE IF EXISTS acct / " +
		"CREATE TABLE acct (id INT PRIMARY KEY, n FLOAT4, note VARCHAR(20)) / CREATE TABLE line (id INT, parent INT) / " +
		"CREATE TABLE card (id INT PRIMARY KEY, acct INT, FOREIGN KEY (acct) REFERENCES acct (id) ON DELETE CASCADE) / " +
		"INSERT INTO acct VALUES (1, 10, 'a'), (2, 20, 'b') / INSERT INTO card VALUES (1, 1)")
	e.tc.forget()
	ctx, x := e.global()
	e.exec(ctx, migrationUpdate)
	e.exec(ctx, migrationDelete)
	e.tc.rollback(x)
}

// migrated lists all rows. label keeps a driver from reusing a statement that it prepared for other columns.
func (e *env) migrated(label string) (rows []string) {
	for _, table := range []string{"acct", "card", "line", "tally"} {
		rows = append(rows, e.dump("SELECT * FROM "+table+" ORDER BY 1, 2 -- "+label))
	}
	return rows
}

// execAfter runs a statement as the second change of a local transaction.
func (e *env) execAfter(ctx context.Context, statement string) error {
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(e.t, err)
	defer func() { _ = tx.Rollback() }()
	_, err = tx.ExecContext(ctx, "INSERT INTO tally VALUES (2, 0)")
	require.NoError(e.t, err)
	if _, err := tx.ExecContext(ctx, statement); err != nil {
		return err
	}
	return tx.Commit()
}

var migrationTally = []string{"CREATE TABLE tally (id INT PRIMARY KEY, n INT)", "INSERT INTO tally VALUES (1, 0)"}

func TestTheFirstStatementAfterAMigrationByOthers(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, migrationTally, func(t *testing.T, e *env) {
		defer e.in(t)
		ways := map[string]func(context.Context, string) error{
			"autocommit":  func(ctx context.Context, s string) error { _, err := e.db.ExecContext(ctx, s); return err },
			"transaction": e.execAfter,
		}
		for name, m := range migrationsByOthers {
			ddl := m.ddl + map[schema.Dialect]string{schema.MySQL: m.mysql, schema.PostgreSQL: m.postgres, schema.SQLite: m.sqlite}[e.dialect]
			if ddl == "" {
				continue
			}
			for way, exec := range ways {
				t.Run(name+", "+way, func(t *testing.T) {
					e.in(t).beforeMigration()
					e.migrate(ddl)
					want := e.migrated(name + way)
					ctx, x := e.global()
					if err := exec(ctx, m.statement); m.refused == "" {
						require.NoError(t, err)
						assert.NotEqual(t, want, e.migrated(name+way))
					} else {
						require.ErrorIs(t, err, sqlparse.ErrUnsupported)
						assert.ErrorContains(t, err, m.refused)
					}
					e.tc.rollback(x)
					assert.Equal(t, want, e.migrated(name+way))
				})
			}
		}
	})
}

func TestAMigrationAfterATenantsSnapshot(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE SCHEMA tenant", "CREATE TABLE tenant.t (id INT PRIMARY KEY, n INT)", "INSERT INTO tenant.t VALUES (1, 5)")
	ctx, x := e.global()
	tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	defer func() { _ = tx.Rollback() }()
	_, err = tx.ExecContext(ctx, "SET LOCAL search_path = tenant")
	require.NoError(t, err)
	require.NoError(t, tx.QueryRowContext(ctx, "SELECT 1").Scan(new(int)))
	e.run("ALTER TABLE tenant.t ADD note TEXT DEFAULT 'new'")
	_, err = tx.ExecContext(ctx, "UPDATE t SET n = 4")
	require.NoError(t, err)
	require.NoError(t, tx.Commit())
	e.tc.rollback(x)
	assert.Equal(t, "1|5|new\n", e.dump("TABLE tenant.t"))
}

func TestAForeignKeyThatIsYoungerThanTheSnapshot(t *testing.T) {
	test := func(t *testing.T, e *env) {
		e.beforeMigration()
		e.migrate("ALTER TABLE line ADD PRIMARY KEY (id) / INSERT INTO line VALUES (1, 1)")
		want := e.migrated("")
		ctx, x := e.global()
		tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		require.NoError(t, err)
		defer func() { _ = tx.Rollback() }()
		require.NoError(t, tx.QueryRowContext(ctx, "SELECT n FROM tally").Scan(new(int)))
		e.run("ALTER TABLE line ADD FOREIGN KEY (parent) REFERENCES acct (id) ON DELETE CASCADE")
		if _, err := tx.ExecContext(ctx, migrationDelete); err == nil {
			require.NoError(t, tx.Commit())
		} else { // InnoDB refuses to read a table that was rebuilt after the snapshot began.
			require.ErrorContains(t, err, "Table definition has changed")
			require.NoError(t, tx.Rollback())
		}
		e.tc.rollback(x)
		assert.Equal(t, want, e.migrated(""))
	}
	onMySQL(t, settings{}, migrationTally, test)
	t.Run("PostgreSQL", func(t *testing.T) { test(t, onPostgres(t, settings{}, migrationTally...)) })
}
