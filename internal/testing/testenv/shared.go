//go:build unix

package testenv

import (
	"errors"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/go-sql-driver/mysql"
)

// sharedPrefix stands before the names of the variables that lead to shared servers.
const sharedPrefix = "SHARED_"

// serverAt returns the DSN of a server that runs already: the user's own, which the
// variable names, or the shared one.
func serverAt(variable string) (dsn string) {
	if dsn := os.Getenv(variable); dsn != "" {
		return dsn
	}
	// go test repeats a test whose result it remembers when a variable has changed that
	// the test asked os.Getenv for. A shared server has another port in each run.
	for _, v := range os.Environ() {
		if dsn, found := strings.CutPrefix(v, sharedPrefix+variable+"="); found {
			return dsn
		}
	}
	return ""
}

// StartShared starts the database servers that the tests of many processes share, and
// returns the environment in which MariaDB, MySQL and PostgreSQL use them. They end with
// this process, however that ends. A server that the machine lacks is left out: the tests
// that want it tell.
func StartShared() (environment []string, err error) {
	var (
		mu      sync.Mutex
		servers sync.WaitGroup
	)
	start := func(variable string, start func() (dsn string, err error)) {
		servers.Go(func() {
			dsn, failed := start()
			mu.Lock()
			defer mu.Unlock()
			switch {
			case failed == nil:
				environment = append(environment, sharedPrefix+variable+"="+dsn)
			case !errors.Is(failed, errNotInstalled):
				err = errors.Join(err, failed)
			}
		})
	}
	start(MariaDBVariable, func() (string, error) { return formatted(mariaDB.config()) })
	start(MySQLVariable, func() (string, error) { return formatted(mySQL.config()) })
	start(PostgreSQLVariable, func() (string, error) {
		server, err := postgreSQL()
		if err != nil {
			return "", err
		}
		return server.String(), nil
	})
	servers.Wait()
	return environment, err
}

// WithoutServers returns the environment of a process that starts database servers of its
// own.
func WithoutServers(environment []string) []string {
	return slices.DeleteFunc(slices.Clone(environment), func(v string) bool {
		name, _, _ := strings.Cut(strings.TrimPrefix(v, sharedPrefix), "=")
		return slices.Contains([]string{MariaDBVariable, MySQLVariable, PostgreSQLVariable}, name)
	})
}

func formatted(cfg *mysql.Config, err error) (dsn string, _ error) {
	if err != nil {
		return "", err
	}
	return cfg.FormatDSN(), nil
}
