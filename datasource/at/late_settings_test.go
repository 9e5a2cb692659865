package at_test

import (
	"database/sql/driver"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestAWriteAfterTheTextBeginIsRefused(t *testing.T) {
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		conn, err := e.db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		const change = "UPDATE stock SET n = 0 WHERE id = 1"
		for _, text := range []string{"BEGIN", "DELETE FROM stock WHERE id = 2"} {
			_, err = conn.ExecContext(t.Context(), text)
			require.NoError(t, err)
		}
		ctx, x := e.global()
		_, err = conn.ExecContext(ctx, change)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		_, err = conn.ExecContext(t.Context(), "ROLLBACK")
		require.NoError(t, err)
		_, err = conn.ExecContext(ctx, change)
		require.NoError(t, err)
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
	})
}

func TestAStatementPreparedUnderAnotherSQLModeIsRefused(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		conn, err := e.db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		quoted, err := conn.PrepareContext(t.Context(), `UPDATE stock SET n = ? WHERE note <> "note"`)
		require.NoError(t, err)
		plain, err := conn.PrepareContext(t.Context(), "UPDATE stock SET n = ? WHERE id = 1")
		require.NoError(t, err)
		_, err = conn.ExecContext(t.Context(), "SET sql_mode = 'ANSI_QUOTES'")
		require.NoError(t, err)
		ctx, _ := e.global()
		_, err = quoted.ExecContext(ctx, 1)
		assert.ErrorContains(t, err, "prepare the statement again")
		_, err = plain.ExecContext(ctx, 1)
		assert.NoError(t, err)
	})
}

func TestAKeyThatCascadesOnOneSQLiteConnectionIsRefused(t *testing.T) {
	e := onSQLite(t, settings{}, "CREATE TABLE parent (id INTEGER PRIMARY KEY, code TEXT UNIQUE)", "INSERT INTO parent VALUES (1, 'a')",
		"CREATE TABLE child (code TEXT NOT NULL PRIMARY KEY REFERENCES parent (code) ON UPDATE CASCADE)", "INSERT INTO child VALUES ('a')")
	e.db.SetMaxOpenConns(1)
	e.exec(t.Context(), "PRAGMA foreign_keys = on")
	ctx, x := e.global()
	e.refuses(ctx, "UPDATE parent SET code = 'b' WHERE id = 1", "turn them on in the DSN")
	e.tc.rollback(x)
	assert.Equal(t, "a\n", e.dump("SELECT code FROM child"))
}

// The connection's character set determines how the server reads the keys that AT sends.
func TestKeysInOtherCharacterSets(t *testing.T) {
	ddl := []string{
		"CREATE TABLE city (name VARCHAR(9) PRIMARY KEY, code VARCHAR(9) UNIQUE, n INT) CHARSET utf8mb4",
		"CREATE TABLE street (name VARCHAR(9) PRIMARY KEY, city VARCHAR(9), FOREIGN KEY (city) REFERENCES city (name) ON DELETE CASCADE) CHARSET utf8mb4",
		"INSERT INTO city VALUES ('é', 'é', 1), ('桥', '桥', 1), ('😀', '😀', 1)", "INSERT INTO street SELECT name, name FROM city",
	}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		all := func() string {
			return e.dump("SELECT * FROM city ORDER BY name") + e.dump("SELECT * FROM street ORDER BY name")
		}
		before := all()
		user := e.createUser("GRANT ALL ON * TO USER")
		for charset, keys := range map[string][2]string{"latin1": {"\xe9", "\xdf'"}, "gbk": {"\xc7\xc5", "\xd5\x5c'"}, "utf8": {"桥", "中'"}} {
			cfg := e.login(user)
			cfg.InterpolateParams = charset != "latin1"
			require.NoError(t, cfg.Apply(mysql.Charset(charset, "")))
			connector, err := at.NewMySQL(cfg)
			require.NoError(t, err)
			service := e.reopen(settings{asWritten: true, wrap: func(driver.Connector) driver.Connector { return connector }})
			for statement, args := range map[string][]any{
				"UPDATE city SET n = 2":                                                         nil,
				"UPDATE city SET n = 2 WHERE name = ?":                                          {keys[0]},
				"INSERT INTO city VALUES (?, ?, 1)":                                             {keys[1], keys[1]},
				"INSERT INTO city VALUES (?, ?, 1) ON DUPLICATE KEY UPDATE n = 3":               {keys[0], keys[0]},
				"INSERT INTO city SELECT CONCAT(name, 'x'), NULL, 1 FROM street WHERE name = ?": {keys[0]},
				"DELETE FROM city WHERE name = ?":                                               {keys[0]},
				"DELETE FROM city":                                                              nil,
			} {
				ctx, x := service.global()
				_, err := service.db.ExecContext(ctx, statement, args...)
				assert.NoError(t, err, "%s: %s", charset, statement)
				service.tc.rollback(x)
				require.Equal(t, before, all(), "%s: %s", charset, statement)
			}
		}
	})
}
