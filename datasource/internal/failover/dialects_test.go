//go:build unix

package failover

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func serverOf(t *testing.T, dsn string, statements ...string) string {
	db, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	defer db.Close()
	for _, statement := range statements {
		_, err = db.Exec(statement)
		require.NoError(t, err)
	}
	var w Watcher
	w.Start(t.Context(), Config{Pool: db, Dialect: schema.MySQL})
	defer w.Close()
	seen, _ := w.Latest()
	return seen.Server
}

func TestOnlyASinglePrimaryHasAnIdentity(t *testing.T) {
	t.Run("MySQL", func(t *testing.T) { require.NotEmpty(t, serverOf(t, testenv.MySQL(t))) })
	t.Run("Galera", func(t *testing.T) { require.Empty(t, serverOf(t, testenv.Galera(t))) })
	t.Run("MariaDB", func(t *testing.T) {
		server, dsn := testenv.OwnMariaDB(t)
		first := serverOf(t, dsn)
		require.NotEmpty(t, first)
		server.Kill()
		server.Restart()
		require.Equal(t, first, serverOf(t, dsn))
		require.Empty(t, serverOf(t, dsn, "SET GLOBAL read_only = 1"))
	})
}
