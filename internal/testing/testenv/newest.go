//go:build unix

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

// NewestVariable names the environment variable with which PostgreSQL, MySQL and Redis have the newest versions
// for all tests (make newest). Without it a few tests ask for these, and the others have those of Debian, and MySQL 8.4.
const NewestVariable = "QIAO_TEST_NEWEST"

// The newest versions that conda-forge has.
const (
	newestPostgreSQLVersion = "18.6"
	newestMySQLVersion      = "9.6.0"
	newestRedisVersion      = "8.8.0"
	valkeyVersion           = "9.1.0"
)

func newest() bool { return os.Getenv(NewestVariable) != "" }

var newestPostgreSQL = sync.OnceValues(func() (*url.URL, error) {
	return startOrUsePostgreSQL(os.Getenv(PostgreSQLVariable), true)
})

// NewestPostgreSQL is PostgreSQL for a server of the newest version, or for that which
// QIAO_TEST_POSTGRESQL_DSN names.
func NewestPostgreSQL(t testing.TB) (dsn string) {
	t.Helper()
	return postgreSQLDatabase(t, newestPostgreSQL, "apt-get install python3-pip")
}

// newestPostgreSQLIn copies the programs of the newest version into a server's directory, since the user as
// whom they run may not enter the cache, and returns where they are.
func newestPostgreSQLIn(dir string) (home string, err error) {
	cached, err := condaPackage("postgresql", newestPostgreSQLVersion)
	if err != nil {
		return "", err
	}
	programs := filepath.Join(dir, "programs")
	if err := os.CopyFS(programs, os.DirFS(cached)); err != nil {
		return "", err
	}
	home = filepath.Join(programs, "bin")
	for _, name := range []string{"initdb", "postgres"} {
		if err := relocate(filepath.Join(home, name), cached+partial, programs); err != nil {
			return "", err
		}
	}
	_, err = unprivileged(dir) // gives it to that user
	return home, err
}

// relocate replaces the path that conda has written into a program when it installed that. A path is a
// text that ends with a zero, and as long as before.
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

var newestMySQL = share(mySQLOf(newestMySQLVersion)).own()

// NewestMySQL is MySQL for a server of the newest version.
func NewestMySQL(t testing.TB) (dsn string) {
	t.Helper()
	return newestMySQL.database(t)
}

// condaPackage returns a directory in the user's cache with a package of conda-forge.
func condaPackage(name, version string) (dir string, err error) {
	return Cached(name, []byte(version), func(dir string) error { return installConda(dir, name+" =="+version) })
}

// redisServer finds the program of Redis.
func redisServer() (program string, err error) {
	if !newest() {
		return find("redis-server")
	}
	home, err := condaPackage("redis-server", newestRedisVersion)
	return filepath.Join(home, "bin", "redis-server"), err
}

func valkeyServer() (program string, err error) {
	home, err := condaPackage("valkey-server", valkeyVersion)
	return filepath.Join(home, "bin", "valkey-server"), err
}
