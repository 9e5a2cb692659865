package at_test

import (
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// functionDDL returns DDL for four stored functions. spend changes rows, charge calls spend, fee only computes, and
// richest only reads.
func functionDDL(d schema.Dialect) []string {
	if d == schema.PostgreSQL {
		return []string{
			"CREATE FUNCTION spend(x INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN UPDATE account SET n = n - x; RETURN x; END $$",
			"CREATE FUNCTION charge(x INT) RETURNS INT LANGUAGE sql AS 'SELECT spend(x + 1)'",
			"CREATE FUNCTION fee(x INT) RETURNS INT LANGUAGE sql AS 'SELECT x / 10'",
			"CREATE FUNCTION richest() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN PERFORM 1 FROM account FOR UPDATE; RETURN (SELECT max(n) FROM account); END $$",
		}
	}
	return []string{
		"CREATE FUNCTION spend(x INT) RETURNS INT DETERMINISTIC BEGIN UPDATE account SET n = n - x; RETURN x; END",
		"CREATE FUNCTION charge(x INT) RETURNS INT DETERMINISTIC RETURN spend(x + 1)",
		"CREATE FUNCTION fee(x INT) RETURNS INT DETERMINISTIC RETURN x DIV 10",
		"CREATE FUNCTION richest() RETURNS INT DETERMINISTIC RETURN (SELECT MAX(n) FROM account)",
	}
}

// AT refuses a stored function that changes rows, because no image would show its changes and no rollback could undo
// them.
func TestFunctionsThatChangeRows(t *testing.T) {
	ddl := []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)"}
	onEachDatabase(t, settings{asWritten: true, dsn: func(c *mysql.Config) { c.MultiStatements = true }}, ddl, func(t *testing.T, e *env) {
		if e.dialect == schema.SQLite {
			return // SQLite has no stored functions.
		}
		for _, create := range functionDDL(e.dialect) {
			e.run(create)
		}
		for _, statement := range []string{
			"SELECT spend(5)", "SELECT charge(5)", "SELECT id FROM account WHERE spend(5) = 5", "UPDATE account SET n = spend(5)",
			"INSERT INTO account (id, n) VALUES (spend(5), 1)", "SELECT id FROM account WHERE charge(5) > 0 FOR UPDATE",
			"SELECT 1; SELECT spend(5)",
		} {
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, statement)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
			assert.ErrorContains(t, err, "the function spend may change rows", statement)
			e.tc.rollback(x)
			require.Equal(t, "1|100\n", e.dump("SELECT id, n FROM account"), statement)
		}
		ctx, x := e.global()
		for _, statement := range []string{
			"SELECT fee(50)", "SELECT richest()", "UPDATE account SET n = n - fee(50)", "INSERT INTO account (id, n) VALUES (fee(50), richest())",
		} {
			_, err := e.db.ExecContext(ctx, statement)
			require.NoError(t, err, statement)
		}
		require.Equal(t, "1|95\n5|95\n", e.dump("SELECT id, n FROM account ORDER BY id"))
		e.tc.rollback(x)
		require.Equal(t, "1|100\n", e.dump("SELECT id, n FROM account"))

		_, err := e.db.ExecContext(t.Context(), "SELECT spend(5)") // outside of global transactions
		require.NoError(t, err)
		require.Equal(t, "1|95\n", e.dump("SELECT id, n FROM account"))
		_, err = e.db.ExecContext(at.WithGlobalLocks(t.Context()), "SELECT spend(5)") // It might change globally locked rows.
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
	})
}

// On a database without sequences, programs use functions to generate numbers. A rollback need not return these
// numbers. Such a function can be declared READS SQL DATA, because MySQL does not check the declaration.
func TestFunctionsThatGiveOutNumbers(t *testing.T) {
	ddl := []string{
		"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "CREATE TABLE last (id INT)", "INSERT INTO last VALUES (6)",
		"CREATE FUNCTION next_id() RETURNS INT READS SQL DATA BEGIN UPDATE last SET id = LAST_INSERT_ID(id + 1); RETURN LAST_INSERT_ID(); END",
		"CREATE FUNCTION next_no() RETURNS INT READS SQL DATA BEGIN UPDATE last SET id = id + 1 WHERE id > 0; RETURN (SELECT id FROM last); END",
		"CREATE FUNCTION debit(x INT) RETURNS INT READS SQL DATA BEGIN UPDATE account SET n = n - x; RETURN next_no(); END",
	}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "INSERT INTO account VALUES (next_id(), next_no())")
		e.refuses(ctx, "SELECT debit(1)", "the function debit may change rows")
		require.Equal(t, "7|8\n", e.dump("SELECT id, n FROM account"))
		e.tc.rollback(x)
		require.Empty(t, e.dump("SELECT id, n FROM account"))
		require.Equal(t, "8\n", e.dump("SELECT id FROM last"))
	})
}

// With the binary log on, MySQL makes users declare functions as DETERMINISTIC, even functions that write.
func TestAHiddenDeterministicFunctionThatWritesIsRefused(t *testing.T) {
	ddl := append([]string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)"}, functionDDL(schema.MySQL)...)
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		limited := e.asUser("GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON * TO USER")
		ctx, _ := limited.global()
		limited.exec(ctx, "SELECT fee(5), richest()")
		limited.refuses(ctx, "SELECT charge(5)", "the function charge may change rows")
	})
}

// The functions belong to another user and declare no characteristics, so only the server knows which of them write.
func TestFunctionsWithAHiddenText(t *testing.T) {
	ddl := []string{
		"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)",
		"CREATE TABLE trail (n INT)", "CREATE TABLE loose (n INT) ENGINE = MyISAM",
		"CREATE FUNCTION fee(x INT) RETURNS INT RETURN x * 2",
		"CREATE FUNCTION entries() RETURNS INT RETURN (SELECT COUNT(*) FROM trail)",
		"CREATE FUNCTION seldom(x INT) RETURNS INT BEGIN IF x = 5 THEN INSERT INTO trail VALUES (x); END IF; RETURN x; END",
		"CREATE FUNCTION nested(x INT) RETURNS INT RETURN seldom(x)",
		"CREATE PROCEDURE note() INSERT INTO loose VALUES (1)",
		"CREATE FUNCTION calling(x INT) RETURNS INT BEGIN CALL note(); RETURN x; END",
		"CREATE FUNCTION joining(x INT) RETURNS INT BEGIN UPDATE trail, loose SET trail.n = x; RETURN x; END",
		"CREATE FUNCTION purging(x INT) RETURNS INT BEGIN DELETE trail FROM trail, loose; RETURN x; END",
		"CREATE FUNCTION quiet(x INT) RETURNS INT BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION DO 0; DELETE FROM trail; RETURN x; END",
		"CREATE VIEW noted AS SELECT seldom(5) AS n", "CREATE VIEW entry AS SELECT n FROM trail",
		"CREATE FUNCTION viewing(x INT) RETURNS INT RETURN (SELECT n FROM noted)",
		"CREATE FUNCTION through(x INT) RETURNS INT BEGIN UPDATE entry SET n = x; RETURN x; END",
	}
	onMySQL(t, settings{newest: true}, ddl, func(t *testing.T, e *env) {
		limited := e.asUser("GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON * TO USER")
		ctx, x := limited.global()
		tx, err := limited.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer tx.Rollback()
		for _, name := range []string{"seldom", "nested", "calling", "joining", "purging", "quiet", "viewing", "through"} {
			_, err := tx.Exec("UPDATE account SET n = n - " + name + "(5)")
			assert.ErrorIs(t, err, sqlparse.ErrUnsupported, name)
			assert.ErrorContains(t, err, "the function "+name+" may change rows")
		}
		_, err = tx.Exec("UPDATE account SET n = n - fee(5)")
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		limited.exec(ctx, "UPDATE account SET n = n - fee(5) - entries()")
		require.Equal(t, "80\n", e.dump("SELECT n FROM account"))
		limited.tc.rollback(x)
		require.Equal(t, "100\n", e.dump("SELECT n FROM account UNION SELECT n FROM trail UNION SELECT n FROM loose"))
	})
}
