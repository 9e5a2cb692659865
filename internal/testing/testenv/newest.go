package testenv

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"
)

// NewestVariable names the environment variable that makes all tests use the newest versions of PostgreSQL, MySQL and
// Redis, as "make newest" does. Without it, only a few tests request the newest versions. The rest use Debian's
// versions, and MySQL 8.4.
//
// conda-forge has no MariaDB server. The installed MariaDB runs with innodb_snapshot_isolation instead, as 11.8 does by
// default. To test another version, name a server in MariaDBVariable.
const NewestVariable = "QIAO_TEST_NEWEST"

// The newest versions that are available from conda-forge.
const (
	newestPostgreSQLVersion = "18.6"
	newestMySQLVersion      = "9.6.0"
	newestRedisVersion      = "8.8.0"
	valkeyVersion           = "9.1.0"
)

func useNewestVersions() bool { return os.Getenv(NewestVariable) != "" }

var newestPostgreSQL = sync.OnceValues(func() (*url.URL, error) {
	return startOrUsePostgreSQL(os.Getenv(PostgreSQLVariable), true /* newest */)
})

// NewestPostgreSQL is like PostgreSQL, but uses a server of the newest version, unless QIAO_TEST_POSTGRESQL_DSN names a
// server.
func NewestPostgreSQL(t testing.TB) (dsn string) {
	t.Helper()
	return postgreSQLDatabase(t, newestPostgreSQL, "apt-get install python3-pip")
}

// copyNewestPostgreSQL copies the newest PostgreSQL installation into a server's directory, and returns the directory of
// its executables. The copy is needed because the unprivileged user that runs the server cannot access the cache.
func copyNewestPostgreSQL(dir string) (home string, err error) {
	cached, err := condaPackage("postgresql", newestPostgreSQLVersion)
	if err != nil {
		return "", err
	}
	programs := filepath.Join(dir, "programs")
	if err := os.CopyFS(programs, os.DirFS(cached)); err != nil {
		return "", err
	}
	home = filepath.Join(programs, "bin")
	// conda embedded the path that the cache directory had while it was being
	// filled, which ends in partialSuffix.
	for _, name := range []string{"initdb", "postgres"} {
		if err := relocate(filepath.Join(home, name), cached+partialSuffix, programs); err != nil {
			return "", err
		}
	}
	_, err = unprivilegedPrefix(dir) // makes that user the owner of dir
	return home, err
}

// relocate replaces the installation path that conda has embedded in an executable. Embedded paths are zero-terminated
// strings. The new path is padded with zero bytes to the old length, so that no offsets change.
func relocate(program, from, to string) error {
	text, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	if len(to) > len(from) {
		return fmt.Errorf("%s is too long a path for the programs of %s", to, from)
	}
	paths := regexp.MustCompile(regexp.QuoteMeta(from) + `[^\x00]*`)
	text = paths.ReplaceAllFunc(text, func(path []byte) []byte {
		return slices.Concat([]byte(to), path[len(from):], make([]byte, len(from)-len(to)))
	})
	return os.WriteFile(program, text, 0o755)
}

var newestMySQL = newSharedServer(mySQLKind(newestMySQLVersion)).processLocal()

// NewestMySQL is like MySQL, but uses a server of the newest version.
func NewestMySQL(t testing.TB) (dsn string) {
	t.Helper()
	return newestMySQL.database(t)
}

// condaPackage installs a conda-forge package into the user's cache if necessary, and returns its directory.
func condaPackage(name, version string) (dir string, err error) {
	return Cached(name, []byte(version), func(dir string) error { return installConda(dir, name+" =="+version) })
}

// redisServerProgram returns the path of the redis-server executable.
func redisServerProgram() (program string, err error) {
	if !useNewestVersions() {
		return findProgram("redis-server")
	}
	home, err := condaPackage("redis-server", newestRedisVersion)
	return filepath.Join(home, "bin", "redis-server"), err
}

// valkeyServerProgram installs Valkey if necessary, and returns the path of the valkey-server executable.
func valkeyServerProgram() (program string, err error) {
	home, err := condaPackage("valkey-server", valkeyVersion)
	return filepath.Join(home, "bin", "valkey-server"), err
}
