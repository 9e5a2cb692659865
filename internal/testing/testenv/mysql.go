package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// MySQLVariable names the environment variable that points the tests at a running MySQL server. Its value has the same
// form as for MariaDBVariable.
const MySQLVariable = "QIAO_TEST_MYSQL_DSN"

// The MySQL versions that tests install from conda-forge.
const (
	mysqlVersion       = "8.4.2"
	oldestMySQLVersion = "5.7.20"
)

var mySQL = newSharedServer(mySQLKind(mysqlVersion))

// mySQLKind describes how to start the given version of MySQL. If NewestVariable is set, the newest version replaces the
// default version.
func mySQLKind(version string) serverKind {
	if useNewestVersions() && version == mysqlVersion {
		version = newestMySQLVersion
	}
	return serverKind{
		name:     "MySQL " + version,
		variable: MySQLVariable,
		remedy:   "apt-get install python3-pip",
		prepare:  func(dir string) (command []string, err error) { return prepareMySQL(version, dir) },
	}
}

var processLocalMySQL = mySQL.processLocal()

// MySQL creates an empty database and returns its DSN, like the function MariaDB. The database is on a MySQL 8.4
// server, or on the server that QIAO_TEST_MYSQL_DSN names.
func MySQL(t testing.TB) (dsn string) {
	t.Helper()
	return mySQL.database(t)
}

var oldestMySQL = newSharedServer(mySQLKind(oldestMySQLVersion)).processLocal()

// OldestMySQL is like MySQL, on a server of version 5.7 that only this process uses.
func OldestMySQL(t testing.TB) (dsn string) {
	t.Helper()
	return oldestMySQL.database(t)
}

var instrumentedMySQL = newSharedServer(withPerformanceSchema(mySQLKind(mysqlVersion))).processLocal()

// InstrumentedMySQL is like MySQL, on a server that has the performance schema, and that only this process uses.
func InstrumentedMySQL(t testing.TB) (dsn string) {
	t.Helper()
	return instrumentedMySQL.database(t)
}

func withPerformanceSchema(kind serverKind) serverKind {
	prepare := kind.prepare
	kind.prepare = func(dir string) ([]string, error) {
		command, err := prepare(dir)
		return append(command, "--performance-schema=ON"), err // The last occurrence of an option counts.
	}
	return kind
}

// prepareMySQL creates a data directory under dir, and returns the command line that starts a server on it.
func prepareMySQL(version, dir string) (command []string, err error) {
	home, err := installedMySQL(version)
	if err != nil {
		return nil, err
	}
	return mysqldCommand(version, home, dir), copyData(dir, home)
}

// installedMySQL installs a version of MySQL into the user's cache if necessary, and returns its directory.
func installedMySQL(version string) (home string, err error) {
	return Cached("mysql", []byte(version), func(home string) error { return installMySQL(version, home) })
}

// mysqldCommand returns the command line that runs the server installed in home on the data directory under dir.
func mysqldCommand(version, home, dir string) (command []string) {
	command = slices.Concat([]string{filepath.Join(home, "bin", "mysqld")}, dataOptions(dir), []string{
		"--basedir=" + home,
		// Turn off or shrink features that the tests do not use, to save startup time, memory and disk space.
		"--skip-log-bin", "--performance-schema=OFF", "--innodb-log-buffer-size=16M",
	})
	if version == oldestMySQLVersion {
		return append(command, "--innodb-log-file-size=32M")
	}
	if !syncsCommits() {
		command = append(command, "--innodb-log-writer-threads=OFF") // these threads busy-wait
	}
	return append(command, "--mysqlx=0", "--innodb-redo-log-capacity=32M", "--innodb-doublewrite-pages=4")
}

// installMySQL installs the server into home, and initializes an empty data directory there.
func installMySQL(version, home string) error {
	name := "mysql-server"
	if version == oldestMySQLVersion {
		name = "mysql" // conda-forge split the package with 8.0
	}
	if err := installConda(home, name+" =="+version); err != nil {
		return err
	}
	command := append(mysqldCommand(version, home, home), "--initialize-insecure")
	if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("mysqld --initialize-insecure: %w\n%s", err, out)
	}
	// Remove the server UUID, so that each copy of this directory generates a new UUID.
	return os.Remove(filepath.Join(home, "data", "auto.cnf"))
}
