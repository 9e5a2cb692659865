//go:build unix

package testenv_test

import (
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// A shared server outlives every test of the process. It must not leave a goroutine running, because that would fail
// the packages that check for leaked goroutines.
func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

func TestEachTestGetsAnEmptyDatabaseOnTheSharedServer(t *testing.T) {
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) { testEmptyDatabases(t, server) })
	}
}

func testEmptyDatabases(t *testing.T, server testenv.MySQLServer) {
	first := server.Database(t)
	second := server.Database(t)
	a, err := mysql.ParseDSN(first)
	require.NoError(t, err)
	b, err := mysql.ParseDSN(second)
	require.NoError(t, err)
	require.Equal(t, a.Addr, b.Addr)
	require.NotEqual(t, a.DBName, b.DBName)

	for _, dsn := range []string{first, second} {
		db, err := sql.Open("mysql", dsn)
		require.NoError(t, err)
		defer db.Close()
		_, err = db.Exec("CREATE TABLE account (id BIGINT PRIMARY KEY)")
		require.NoError(t, err)
		var version string
		require.NoError(t, db.QueryRow("SELECT VERSION()").Scan(&version))
		require.Equal(t, server.Name == "MariaDB", strings.Contains(version, "MariaDB"), version)
	}
}

// TestServersDieWithTheirTestProcess runs this test binary as a child, kills it without a chance to clean up, and
// checks that its servers end. MySQL is left out, because it is started in the same way as MariaDB. PostgreSQL is
// included, because it may run as a different user than the tests.
func TestServersDieWithTheirTestProcess(t *testing.T) {
	testenv.Integration(t)
	if report := os.Getenv("QIAO_TESTENV_REPORT"); report != "" {
		reportServersAndHang(t, report)
	}
	testenv.MariaDB(t) // ends the test here if the servers are not installed
	testenv.PostgreSQL(t)
	report := t.TempDir() + "/pids"
	child := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
	child.Env = append(testenv.WithoutServers(os.Environ()), "QIAO_TESTENV_REPORT="+report)
	require.NoError(t, child.Start())
	var mariaDB, postgreSQL int
	require.Eventually(t, func() bool {
		text, err := os.ReadFile(report)
		if err != nil {
			return false
		}
		_, err = fmt.Sscan(string(text), &mariaDB, &postgreSQL)
		require.NoError(t, err)
		return true
	}, 5*time.Minute, 20*time.Millisecond)
	for _, pid := range []int{mariaDB, postgreSQL} {
		require.NoError(t, syscall.Kill(pid, 0), "the server runs")
	}
	require.NoError(t, child.Process.Kill())
	_ = child.Wait()
	for _, pid := range []int{mariaDB, postgreSQL} {
		require.Eventually(t, func() bool { return syscall.Kill(pid, 0) != nil },
			time.Minute, 20*time.Millisecond, "the server outlived its test process")
	}
}

// reportServersAndHang starts database servers, writes their process IDs to the file report, and waits to be killed.
func reportServersAndHang(t *testing.T, report string) {
	var pids strings.Builder
	for _, server := range []struct{ driver, dsn, query string }{
		{"mysql", testenv.MariaDB(t), "SELECT @@pid_file"},
		{"pgx", testenv.PostgreSQL(t), "SELECT current_setting('data_directory') || '/postmaster.pid'"},
	} {
		db, err := sql.Open(server.driver, server.dsn)
		require.NoError(t, err)
		var file string
		require.NoError(t, db.QueryRow(server.query).Scan(&file))
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		pid, _, _ := strings.Cut(string(text), "\n")
		fmt.Fprintln(&pids, pid)
	}
	require.NoError(t, os.WriteFile(report+".new", []byte(pids.String()), 0o600))
	require.NoError(t, os.Rename(report+".new", report))
	select {}
}
