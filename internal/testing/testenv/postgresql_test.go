//go:build unix

package testenv_test

import (
	"database/sql"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestEachTestGetsAnEmptyPostgreSQLDatabase(t *testing.T) {
	first := testenv.PostgreSQL(t)
	second := testenv.PostgreSQL(t)
	a, err := url.Parse(first)
	require.NoError(t, err)
	b, err := url.Parse(second)
	require.NoError(t, err)
	require.Equal(t, a.Host, b.Host)
	require.NotEqual(t, a.Path, b.Path)
	for _, dsn := range []string{first, second} {
		db, err := sql.Open("pgx", dsn)
		require.NoError(t, err)
		defer db.Close()
		_, err = db.Exec("CREATE TABLE account (id BIGINT PRIMARY KEY)")
		require.NoError(t, err)
		var prepared int
		require.NoError(t, db.QueryRow("SELECT current_setting('max_prepared_transactions')::int").Scan(&prepared))
		require.Positive(t, prepared)
	}
}
