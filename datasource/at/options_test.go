package at_test

import (
	"database/sql/driver"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestImagesDoNotDependOnMySQLOptions(t *testing.T) {
	options := settings{dsn: func(c *mysql.Config) {
		c.Params = map[string]string{"tinyInt1IsBool": "true", "charset": "latin1"}
		parsed, err := mysql.ParseDSN(c.FormatDSN())
		require.NoError(t, err)
		*c = *parsed
	}}
	onMySQL(t, options, []string{
		"CREATE TABLE flag (id TINYINT(1) PRIMARY KEY, state TINYINT(1))", "INSERT INTO flag VALUES (1, 2), (2, -7)",
		"CREATE TABLE trail (state INT)", "CREATE TABLE city (name VARCHAR(9) PRIMARY KEY)", "INSERT INTO city VALUES ('Köln')",
		"CREATE TABLE shop (id INT PRIMARY KEY, city VARCHAR(9), FOREIGN KEY (city) REFERENCES city (name) ON DELETE CASCADE)",
		"INSERT INTO shop VALUES (1, 'Köln')",
	}, func(t *testing.T, e *env) {
		const all = "SELECT CONCAT(id, ' ', state) FROM flag UNION SELECT HEX(city) FROM shop UNION SELECT state FROM trail ORDER BY 1"
		for _, statement := range []string{
			"UPDATE flag SET state = 0 WHERE id = 1", "DELETE FROM flag", "DELETE FROM city",
			"REPLACE INTO flag SELECT state, 5 FROM flag",
		} {
			t.Run(statement, func(t *testing.T) {
				before := e.in(t).dump(all)
				ctx, x := e.global()
				e.exec(ctx, statement)
				e.tc.rollback(x)
				require.Equal(t, before, e.dump(all))
			})
		}
		e.db.SetMaxOpenConns(1)
		e.in(t).exec(t.Context(), "SET NAMES utf8mb4")
		ctx, _ := e.global()
		e.exec(ctx, "INSERT INTO trail SELECT id FROM flag WHERE id = 1")
		if _, err := e.db.ExecContext(ctx, "INSERT INTO trail SELECT state FROM flag"); err != nil { // The server has no RETURNING.
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		} else {
			require.Equal(t, "-7\n1\n2\n", e.dump("SELECT * FROM trail ORDER BY 1"))
		}
	})
}

func TestRollbackOfAWriterWithAnotherEncoding(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE city (name text PRIMARY KEY)", "INSERT INTO city VALUES ('KÃ¶ln')")
	writer := e.reopen(settings{wrap: func(driver.Connector) driver.Connector { return postgresConnector{e.dsn + "&client_encoding=LATIN1"} }})
	ctx, x := writer.global()
	writer.exec(ctx, "DELETE FROM city")
	_, err := e.connector.Resource().Rollback(t.Context(), writer.tc.branchesOf(x)[0])
	require.NoError(t, err)
	require.Equal(t, "KÃ¶ln\n", e.dump("TABLE city"))
}

func TestRollbackByAServiceWithAnotherEncoding(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE city (name text PRIMARY KEY)", "INSERT INTO city VALUES ('Köln')")
	latin := e.reopen(settings{wrap: func(driver.Connector) driver.Connector { return postgresConnector{e.dsn + "&client_encoding=LATIN1"} }})
	ctx, _ := latin.global()
	_, err := latin.db.ExecContext(ctx, "DELETE FROM city")
	require.Error(t, err, "its image would not be UTF-8")

	ctx, x := e.global()
	e.exec(ctx, "DELETE FROM city")
	_, err = latin.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
	require.NoError(t, err)
	require.Equal(t, "Köln\n", e.dump("TABLE city"))
}

func TestImagesDoNotDependOnSQLiteOptions(t *testing.T) {
	e := onSQLite(t, settings{dsnSuffix: "&_texttotime=1"}, "CREATE TABLE day (day TEXT PRIMARY KEY, note TEXT)",
		"INSERT INTO day VALUES ('2024-02-29', 'tea')")
	ctx, x := e.global()
	e.exec(ctx, "DELETE FROM day")
	e.tc.rollback(x)
	require.Equal(t, "2024-02-29|tea\n", e.dump("SELECT * FROM day"))
}
