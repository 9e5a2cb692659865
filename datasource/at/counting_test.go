package at_test

import (
	"database/sql/driver"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// An UPDATE that changes no row must succeed, whatever row count the database reports for it.
func TestUpdatesWithoutEffect(t *testing.T) {
	ddl := []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100), (2, 200)",
		"CREATE TABLE other (id INT PRIMARY KEY, n INT)", "INSERT INTO other VALUES (1, 100), (2, 200)", "CREATE VIEW rich AS SELECT id, n FROM account WHERE n > 0"}
	onEachDatabase(t, settings{}, ddl, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE account SET n = n")
		e.exec(ctx, "UPDATE account SET n = 100")
		if e.dialect != schema.SQLite {
			e.exec(ctx, "UPDATE rich SET n = n")
		}
		if e.dialect == schema.MySQL {
			e.exec(ctx, "UPDATE account JOIN other ON other.id = account.id SET account.n = account.n")
			e.exec(ctx, "INSERT INTO account VALUES (1, 100), (3, 5) ON DUPLICATE KEY UPDATE n = account.n")
		} else {
			e.exec(ctx, "UPDATE account SET n = account.n FROM other WHERE other.id = account.id")
			e.exec(ctx, "INSERT INTO account VALUES (1, 100), (3, 5) ON CONFLICT (id) DO UPDATE SET n = account.n")
		}
		e.tc.rollback(x)
		assert.Equal(t, "1|100\n2|200\n", e.dump("SELECT id, n FROM account ORDER BY id"))
	})
}

func TestCountingNeedsNoUpdateOfTheUndoTable(t *testing.T) {
	ddl := []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100), (2, 200)"}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		cfg := e.login(e.createUser("GRANT SELECT, INSERT, DELETE ON undo_log TO USER", "GRANT ALL ON account TO USER"))
		cfg.ClientFoundRows = true
		for statement, connect := range map[string]func(*mysql.Config) (driver.Connector, error){
			"UPDATE account SET n = 100": mysql.NewConnector, // AT cannot see this connector's DSN.
			"UPDATE account SET n = 200": at.NewMySQL,
			"INSERT INTO account VALUES (1, 100), (3, 5) ON DUPLICATE KEY UPDATE n = n": at.NewMySQL,
		} {
			inner, err := connect(cfg)
			require.NoError(t, err)
			limited := e.reopen(settings{wrap: func(driver.Connector) driver.Connector { return inner }})
			ctx, x := limited.global()
			limited.exec(ctx, statement)
			limited.tc.rollback(x)
			assert.Equal(t, "1|100\n2|200\n", e.dump("SELECT id, n FROM account ORDER BY id"))
		}
	})
}
