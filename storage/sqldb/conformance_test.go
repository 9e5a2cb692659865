package sqldb

import (
	"flag"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// long makes each test run on every database.
var long = flag.Bool("long", false, "run each test on MariaDB and on MySQL, also where one of the two is enough")

// databases lists the databases on which the suites run. dsn returns the DSN of an empty database.
var databases = map[string]struct {
	kind string
	dsn  func(t testing.TB) string
}{
	"MariaDB":    {"mariadb", testenv.MariaDB},
	"MySQL":      {"mysql", testenv.MySQL},
	"PostgreSQL": {"postgresql", testenv.PostgreSQL},
}

func TestConformance(t *testing.T) {
	onEach(t, func(t *testing.T, cfg Config) { conform(t, cfg) })
}

// conform runs the conformance suite, or the named parts of it, on one database. It creates the tables first, and
// empties them for each subtest.
func conform(t *testing.T, cfg Config, only ...string) {
	t.Helper()
	require.NoError(t, open(t, cfg).Close())
	cfg.CreateTables = false
	admin, err := dialects[cfg.Type].open(cfg.DSN, time.Minute, nil)
	require.NoError(t, err)
	defer admin.Close()
	storetest.Run(t, func(t *testing.T) storetest.Factory {
		_, err := admin.ExecContext(t.Context(), "DELETE FROM vgroup_table; DELETE FROM qiao_note; DELETE FROM global_table; DELETE FROM branch_table; "+
			"DELETE FROM lock_table; DELETE FROM qiao_global; DELETE FROM qiao_branch; DELETE FROM qiao_tombstone; DELETE FROM qiao_ids")
		require.NoError(t, err)
		return storetest.Factory{Durable: true, Open: func(t *testing.T) storage.Store { return open(t, cfg) }}
	}, only...)
}
