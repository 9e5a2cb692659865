package testenv

import (
	"errors"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/go-sql-driver/mysql"
)

// sharedPrefix is the prefix of the environment variables that hold the DSNs of servers shared between test processes.
const sharedPrefix = "SHARED_"

// runningServerDSN returns the DSN of a server that is already running, or "" if there is none. A server that the user has
// named in the environment variable takes precedence over a server from StartShared.
func runningServerDSN(variable string) (dsn string) {
	if dsn := os.Getenv(variable); dsn != "" {
		return dsn
	}
	// Avoid os.Getenv here. go test discards a cached result if a variable that the test read with os.Getenv has
	// changed, and a shared server has a different port in each run.
	for _, v := range os.Environ() {
		if dsn, found := strings.CutPrefix(v, sharedPrefix+variable+"="); found {
			return dsn
		}
	}
	return ""
}

// StartShared starts the database servers that many test processes share. It returns the environment entries that make
// the functions MariaDB, MySQL and PostgreSQL use these servers. The servers end with this process, even after a crash.
//
// A server that is not installed is silently left out. The tests that need it report that it is missing.
func StartShared() (environment []string, err error) {
	var (
		mu      sync.Mutex
		servers sync.WaitGroup
	)
	startInBackground := func(variable string, start func() (dsn string, err error)) {
		servers.Go(func() {
			dsn, startErr := start()
			mu.Lock()
			defer mu.Unlock()
			switch {
			case startErr == nil:
				environment = append(environment, sharedPrefix+variable+"="+dsn)
			case !errors.Is(startErr, errNotInstalled):
				err = errors.Join(err, startErr)
			}
		})
	}
	startInBackground(MariaDBVariable, func() (string, error) { return formatDSN(mariaDB.config()) })
	startInBackground(MySQLVariable, func() (string, error) { return formatDSN(mySQL.config()) })
	startInBackground(PostgreSQLVariable, func() (string, error) {
		server, err := postgreSQL()
		if err != nil {
			return "", err
		}
		return server.String(), nil
	})
	servers.Wait()
	return environment, err
}

// WithoutServers returns a copy of environment without the variables that name running database servers. A process with
// this environment starts new servers.
func WithoutServers(environment []string) []string {
	return slices.DeleteFunc(slices.Clone(environment), func(v string) bool {
		name, _, _ := strings.Cut(strings.TrimPrefix(v, sharedPrefix), "=")
		return slices.Contains([]string{MariaDBVariable, MySQLVariable, PostgreSQLVariable}, name)
	})
}

// formatDSN converts the results of sharedServer.config to a DSN and an error.
func formatDSN(cfg *mysql.Config, err error) (dsn string, _ error) {
	if err != nil {
		return "", err
	}
	return cfg.FormatDSN(), nil
}
