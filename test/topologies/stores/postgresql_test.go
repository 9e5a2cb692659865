//go:build linux

package stores

import (
	"database/sql"
	"net/http"
	"net/url"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// The URL names a primary and its synchronous standby, as in a Patroni setup. The test promotes the standby, as Patroni
// would.
func TestPostgreSQLPromotion(t *testing.T) {
	requireLong(t)
	for name, test := range map[string]struct {
		scheme, parameters string
		fail               func(*testenv.Server)
	}{
		"killed, JDBC URL":  {"jdbc:postgresql", "targetServerType=primary", (*testenv.Server).Kill},
		"frozen, libpq URL": {"postgresql", "target_session_attrs=read-write", (*testenv.Server).Freeze},
	} {
		t.Run(name, func(t *testing.T) {
			server, primary, standby := testenv.PostgreSQLWithStandby(t)
			hosts := hostOf(t, primary) + "," + hostOf(t, standby)
			b := openBank(t, append(testenv.StoreFlags(t, primary), "--store-db-url", test.scheme+"://"+hosts+"/postgres?"+test.parameters)...)
			test.fail(server)
			b.awaitReady(http.StatusServiceUnavailable, "")
			execute(t, standby, "SELECT pg_promote()")
			b.awaitCommits()
			b.audit()
		})
	}
}

// A primary that waits for an absent standby answers reads, but acknowledges no write.
func TestPostgreSQLWithoutItsStandbyIsNotReady(t *testing.T) {
	requireLong(t)
	_, primary := testenv.OwnPostgreSQL(t, "-c", "synchronous_commit=on")
	b := openBank(t, testenv.StoreFlags(t, primary)...)
	execute(t, primary, "ALTER SYSTEM SET synchronous_standby_names = 'absent'", "SELECT pg_reload_conf()")
	b.awaitReady(http.StatusServiceUnavailable, "")
	execute(t, primary, "ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
	b.awaitCommits()
	b.audit()
}

func hostOf(t *testing.T, dsn string) string {
	u, err := url.Parse(dsn)
	require.NoError(t, err)
	return u.Host
}

func execute(t *testing.T, dsn string, statements ...string) {
	db, err := sql.Open("pgx", dsn)
	require.NoError(t, err)
	defer db.Close()
	for _, statement := range statements {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
}
