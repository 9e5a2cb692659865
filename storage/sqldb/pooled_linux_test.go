package sqldb

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// The store can connect through PgBouncer, which refuses most startup parameters. If PgBouncer gives each SQL
// transaction a different session, the store works, and warns about the setting to change.
func TestBehindPgBouncer(t *testing.T) {
	for mode, warning := range map[string]string{"session": "", "transaction": "set pool_mode to session"} {
		t.Run(mode, func(t *testing.T) {
			cfg := Config{Type: "postgresql", DSN: testenv.PgBouncer(t, testenv.PostgreSQL(t), mode), CreateTables: true}
			s := open(t, cfg)
			require.Equal(t, warning == "", s.Warning() == "")
			require.Contains(t, s.Warning(), warning)
			require.Equal(t, "reason", parkWithReason(t, s, 100, "reason"))
		})
	}
}
