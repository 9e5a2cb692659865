package sharding

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var neighbours = flag.Bool("neighbours", false, "also test with the real proxies (make neighbours)")

// These environment variables pass programs to the test run inside a namespace.
const proxyVariable, sampleVariable = "QIAO_TEST_PROXY", "QIAO_TEST_SAMPLE"

func createShards(t *testing.T, driver, first, second string) {
	createTables(t, server{driver: driver, dsn: first}, "account_0000", 0)
	createTables(t, server{driver: driver, dsn: second}, "account_0001", 1)
}

func TestArana(t *testing.T) {
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		sample := filepath.Join(t.TempDir(), "shards")
		out, err := exec.Command("go", "build", "-o", sample, "../../samples/shards").CombinedOutput()
		require.NoError(t, err, "%s", out)
		testenv.RunInNamespace(t, proxyVariable+"="+testenv.AranaProgram(t), sampleVariable+"="+sample)
		return
	}
	t.Run("two groups", func(t *testing.T) {
		first := testenv.MariaDB(t)
		second := testenv.MariaDB(t)
		createShards(t, "mysql", first, second)
		_, dsn := startArana(t, os.Getenv(proxyVariable), first, second)
		s := server{driver: "mysql", dsn: dsn}
		out, err := exec.Command(os.Getenv(sampleVariable), first, second).CombinedOutput()
		require.NoError(t, err, "%s", out)
		expectRefusals(t, s, arana)
		db := open(t, s)
		for range 50 { // no connection in Arana's pool may be left with settings that Arana cannot reset
			require.Equal(t, []int{70, 130}, []int{balance(t.Context(), t, db, 0), balance(t.Context(), t, db, 1)})
		}
		var total float64
		require.NoError(t, db.QueryRow("SELECT SUM(balance) FROM account").Scan(&total))
		require.EqualValues(t, 200, total)
		expectWarnings(t, s, arana)
	})
	t.Run("one group", func(t *testing.T) {
		only := testenv.MariaDB(t)
		createShards(t, "mysql", only, only)
		_, dsn := startArana(t, os.Getenv(proxyVariable), only)
		s := server{driver: "mysql", dsn: dsn}
		expectRefusals(t, s, arana)
		expectWarnings(t, s, arana)

		// A single shard group commits atomically, but lacks other features that AT needs. If these checks fail,
		// reconsider whether AT must refuse it.
		tx, err := open(t, s).Begin()
		require.NoError(t, err)
		defer tx.Rollback()
		_, err = tx.Exec("SAVEPOINT s")
		require.ErrorContains(t, err, "syntax")
		var n int
		require.NoError(t, tx.QueryRow("SELECT COUNT(*) FROM information_schema.COLUMNS WHERE table_name = 'account'").Scan(&n))
		require.Zero(t, n, "the catalog lacks logical tables")
		require.NoError(t, tx.QueryRow("SELECT id FROM account WHERE id = 1 FOR UPDATE NOWAIT").Scan(&n))
		direct := open(t, server{driver: "mysql", dsn: only})
		require.NoError(t, direct.QueryRow("SELECT id FROM account_0001 FOR UPDATE NOWAIT").Scan(&n), "the lock was left out")
	})
}

func TestShardingSphereProxy(t *testing.T) {
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		testenv.NeedJava(t)
		classpath, err := testenv.MavenClasspath([]byte(proxyPOM))
		require.NoError(t, err)
		testenv.MySQL(t) // installs MySQL
		testenv.RunInNamespace(t, proxyVariable+"="+classpath)
		return
	}
	for driver, database := range map[string]func(testing.TB) string{"mysql": testenv.MySQL, "pgx": testenv.PostgreSQL} {
		t.Run(driver, func(t *testing.T) {
			first, second := database(t), database(t)
			createShards(t, driver, first, second)
			s := server{driver: driver, dsn: startShardingSphere(t, os.Getenv(proxyVariable), driver, first, second)}
			expectRefusals(t, s, shardingSphere)
			expectWarnings(t, s, shardingSphere)
		})
	}
}
