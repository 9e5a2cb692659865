package testenv

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

func TestParametersCanBeAppendedToAContributorsPostgreSQLURL(t *testing.T) {
	for _, dsn := range []string{"postgres://me@localhost", "postgres://me@localhost/mine?sslmode=disable"} {
		server, err := startOrUsePostgreSQL(dsn, false /* newest */)
		require.NoError(t, err)
		cfg, err := pgx.ParseConfig(server.JoinPath("shop").String() + "&search_path=sales")
		require.NoError(t, err)
		require.Equal(t, "shop", cfg.Database)
		require.Equal(t, "sales", cfg.RuntimeParams["search_path"])
	}
}
