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

var mariaDB = newSharedServer(serverKind{
	name:     "MariaDB",
	variable: MariaDBVariable,
	remedy:   "apt-get install mariadb-server",
	prepare:  prepareMariaDB,
})

var processLocalMariaDB = mariaDB.processLocal()

// MariaDB creates an empty database and returns its DSN, in the format of go-sql-driver/mysql and over TCP. The
// database is on the server that QIAO_TEST_MARIADB_DSN names, or else on a server that all tests of this process share.
//
// The database is dropped when the test ends. A server that this process has started
// ends with the process, even after a crash. If no server is available, the test is
// skipped, or fails in CI (see Missing).
func MariaDB(t testing.TB) (dsn string) {
	t.Helper()
	return mariaDB.database(t)
}

// FoldingMariaDB is like MariaDB, but the server treats table names as case-insensitive (lower_case_table_names=1).
// That is the behavior on Windows and macOS, and an administrator can enable it elsewhere. This server is never shared
// with other processes.
func FoldingMariaDB(t testing.TB) (dsn string) {
	t.Helper()
	return foldingMariaDB.database(t)
}

var foldingMariaDB = newSharedServer(serverKind{
	name:   mariaDB.name,
	remedy: mariaDB.remedy,
	prepare: func(dir string) (command []string, err error) {
		command, err = prepareMariaDB(dir)
		return append(command, "--lower-case-table-names=1"), err
	},
})

// prepareMariaDB creates a data directory under dir, and returns the command line that starts a server on it.
func prepareMariaDB(dir string) (command []string, err error) {
	server, err := findProgram("mariadbd")
	if err != nil {
		return nil, err
	}
	install, err := findProgram("mariadb-install-db")
	if err != nil {
		return nil, err
	}
	version, err := exec.Command(server, "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("%s --version: %w", server, err)
	}
	templateDir, err := Cached("mariadb-data", version, func(home string) error {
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
	command = append([]string{server}, mariaDBOptions(dir)...)
	if useNewestVersions() {
		command = append(command, "--innodb-snapshot-isolation=ON")
	}
	return command, copyData(dir, templateDir)
}

func mariaDBOptions(dir string) []string {
	return append(dataOptions(dir), "--innodb-log-file-size=16M")
}

// copyData copies a freshly initialized data directory from home to dir. Copying is ten times faster than initializing
// a new directory.
func copyData(dir, home string) error {
	return os.CopyFS(filepath.Join(dir, "data"), os.DirFS(filepath.Join(home, "data")))
}

// findProgram returns the path of a program. Besides the PATH it searches /usr/sbin, where Debian installs servers, and which
// is not on an ordinary user's PATH.
func findProgram(program string) (string, error) {
	if path, err := exec.LookPath(program); err == nil {
		return path, nil
	}
	path := filepath.Join("/usr/sbin", program)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%s: %w", program, errNotInstalled)
	}
	return path, nil
}
