//go:build unix

package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// MariaDBVariable names the environment variable that points the tests at a
// MariaDB server which is already running, in the DSN form of
// go-sql-driver/mysql. Its user must be allowed to create databases.
const MariaDBVariable = "QIAO_TEST_MARIADB_DSN"

var mariaDB = share(product{
	name:     "MariaDB",
	variable: MariaDBVariable,
	remedy:   "apt-get install mariadb-server",
	prepare:  prepareMariaDB,
})

var ownMariaDB = mariaDB.own()

// MariaDB returns the DSN (go-sql-driver/mysql form, over TCP) of a new empty
// database on a MariaDB server that all tests of this process share, or on the
// server that QIAO_TEST_MARIADB_DSN names. The database is dropped when the test
// ends; the server ends with the process, however that ends. Where there is no
// server the test is skipped, or fails if every suite is required.
func MariaDB(t testing.TB) (dsn string) {
	t.Helper()
	return mariaDB.database(t)
}

// FoldingMariaDB is MariaDB on a server of this process's own to which names that differ in
// letter case alone are one, as they are on Windows, on macOS, and where an administrator
// has set it.
func FoldingMariaDB(t testing.TB) (dsn string) {
	t.Helper()
	return foldingMariaDB.database(t)
}

var foldingMariaDB = share(product{
	name:   mariaDB.name,
	remedy: mariaDB.remedy,
	prepare: func(dir string) (command []string, err error) {
		command, err = prepareMariaDB(dir)
		return append(command, "--lower-case-table-names=1"), err
	},
})

func prepareMariaDB(dir string) (command []string, err error) {
	server, err := find("mariadbd")
	if err != nil {
		return nil, err
	}
	install, err := find("mariadb-install-db")
	if err != nil {
		return nil, err
	}
	version, err := exec.Command(server, "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("%s --version: %w", server, err)
	}
	empty, err := Cached("mariadb-data", version, func(home string) error {
		cmd := exec.Command(install, append(mariaDBOptions(home),
			"--tmpdir="+home, "--auth-root-authentication-method=normal", "--skip-test-db")...)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", install, err, out)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return append([]string{server}, mariaDBOptions(dir)...), copyData(dir, empty)
}

func mariaDBOptions(dir string) []string {
	return append(dataOptions(dir), "--innodb-log-file-size=16M")
}

// copyData copies the data directory of a server that has never run, which takes a tenth
// of the time of making one.
func copyData(dir, home string) error {
	return os.CopyFS(filepath.Join(dir, "data"), os.DirFS(filepath.Join(home, "data")))
}

// find also looks where Debian keeps servers, which a plain user's PATH lacks.
func find(program string) (string, error) {
	if path, err := exec.LookPath(program); err == nil {
		return path, nil
	}
	path := filepath.Join("/usr/sbin", program)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%s: %w", program, errNotInstalled)
	}
	return path, nil
}
