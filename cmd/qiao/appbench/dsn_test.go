package appbench

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestChoosingASchemaKeepsTheOtherParameters(t *testing.T) {
	const dsn = "postgres://db/app?password=a+b;c&options=-c%20jit%3Doff"
	got, err := Server{Driver: "pgx", DSN: dsn + "&search_path=public"}.dsnForDatabase("stock")
	require.NoError(t, err)
	require.Equal(t, dsn+"&search_path=stock", got)
}
