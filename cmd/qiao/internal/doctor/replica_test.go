package doctor

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Aurora's readers set innodb_read_only, and may leave read_only off.
func TestAnAuroraReaderIsReadOnly(t *testing.T) {
	_, reader := testenv.OwnMariaDB(t, "--innodb-read-only")
	for dsn, want := range map[string]bool{reader: true, testenv.MariaDB(t): false} {
		db, err := sql.Open("mysql", dsn)
		require.NoError(t, err)
		require.Equal(t, want, isReadOnly(t.Context(), db, "mysql"))
		require.NoError(t, db.Close())
	}
}
