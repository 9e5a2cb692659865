package pipeline

import (
	"database/sql"
	"testing"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestABatchCommitsOnlyWithTheExpectedCounts(t *testing.T) {
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			cfg, err := mysql.ParseDSN(server.Database(t))
			require.NoError(t, err)
			connector, err := NewMySQL(cfg)
			require.NoError(t, err)
			testCounts(t, sql.OpenDB(connector), "?")
		})
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		db, err := sql.Open("pgx", testenv.PostgreSQL(t))
		require.NoError(t, err)
		testCounts(t, db, "$1")
	})
}

func testCounts(t *testing.T, db *sql.DB, placeholder string) {
	defer db.Close()
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	run := func(statement string) {
		_, err := conn.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	run("CREATE TABLE note (id INT PRIMARY KEY, body TEXT)")
	run("INSERT INTO note VALUES (1, ''), (2, '')")
	command := func(text string) Step { return Step{Statement: dialect.Statement{SQL: text}} }
	for _, body := range []string{"a literal", "it's bound"} {
		for _, count := range []int64{1, 3, 2} {
			write := Step{dialect.Statement{SQL: "UPDATE note SET body = " + placeholder, Args: []any{body}}, Write, count}
			err := conn.Raw(func(c any) error {
				_, err := Of(c).(Batcher).Batch(t.Context(), []Step{command("BEGIN"), write, command("COMMIT")})
				return err
			})
			run("ROLLBACK")
			var stored string
			require.NoError(t, conn.QueryRowContext(t.Context(), "SELECT body FROM note WHERE id = 1").Scan(&stored))
			assert.Equal(t, count == 2, err == nil, "%q, %d rows: %v", body, count, err)
			assert.Equal(t, count == 2, stored == body, "%q, %d rows", body, count)
		}
	}
}
