package testenv

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
)

// PostgreSQLVariable names the environment variable that points the tests at a
// PostgreSQL server which is already running, as a URL postgres://…. Its user
// must be allowed to create databases.
const PostgreSQLVariable = "QIAO_TEST_POSTGRESQL_DSN"

// postgreSQLHome is where Debian installs the PostgreSQL executables. It is not on the PATH.
const postgreSQLHome = "/usr/lib/postgresql/15/bin"

// postgreSQL returns the URL, without a database name, of the server that all tests of this process share.
var postgreSQL = sync.OnceValues(func() (*url.URL, error) {
	return startOrUsePostgreSQL(runningServerDSN(PostgreSQLVariable), useNewestVersions())
})

// PostgreSQL creates an empty database and returns its URL. The database is on the server that QIAO_TEST_POSTGRESQL_DSN
// names, or else on a server that all tests of this process share. The shared server supports two-phase commit
// (max_prepared_transactions is 200). The URL always has a query, so a test may append "&name=value".
//
// The database is dropped when the test ends, even if clients are still connected. A
// server that this process has started ends with the process, even after a crash. If
// no server is available, the test is skipped, or fails in CI (see Missing).
func PostgreSQL(t testing.TB) (dsn string) {
	t.Helper()
	return postgreSQLDatabase(t, postgreSQL, "apt-get install postgresql-15")
}

// postgreSQLDatabase creates an empty database on the server that start returns, and drops it when the test ends.
// remedy is the command that installs the server if it is missing.
func postgreSQLDatabase(t testing.TB, start func() (*url.URL, error), remedy string) (dsn string) {
	t.Helper()
	Integration(t)
	server, err := start()
	if errors.Is(err, errNotInstalled) {
		Missing(t, "PostgreSQL", remedy+", or set "+PostgreSQLVariable+" to a running server")
	}
	if err != nil {
		t.Fatalf("start PostgreSQL: %v", err)
	}
	name := "qiao_test_" + strings.ToLower(rand.Text()[:12])
	admin := server.JoinPath("postgres").String()
	if err := executeOn(t.Context(), "pgx", admin, "CREATE DATABASE "+name); err != nil {
		t.Fatalf("create a test database: %v", err)
	}
	t.Cleanup(func() {
		if err := executeOn(context.Background(), "pgx", admin, "DROP DATABASE "+name+" WITH (FORCE)"); err != nil {
			t.Errorf("drop the test database: %v", err)
		}
	})
	return server.JoinPath(name).String()
}

// startOrUsePostgreSQL returns the URL of the running server that dsn names, or starts a server if dsn is empty.
func startOrUsePostgreSQL(dsn string, newest bool) (*url.URL, error) {
	if dsn == "" {
		return startPostgreSQL(newest)
	}
	server, err := url.Parse(dsn)
	if err != nil || !strings.HasPrefix(server.Scheme, "postgres") {
		return nil, fmt.Errorf("%s: want a URL such as postgres://user:password@127.0.0.1:5432/?sslmode=disable", PostgreSQLVariable)
	}
	server.Path = ""
	if server.RawQuery == "" { // spell out a default, because tests append to the query
		server.RawQuery = "sslmode=" + cmp.Or(os.Getenv("PGSSLMODE"), "prefer")
	}
	return server, nil
}

// startPostgreSQL starts a server in a temporary directory. It makes several attempts, because another process may take
// the free port before the server binds it.
func startPostgreSQL(newest bool) (*url.URL, error) {
	dir, err := os.MkdirTemp("", "qiao-server-") // short enough for the path of a Unix socket
	if err != nil {
		return nil, err
	}
	home := postgreSQLHome
	if newest {
		home, err = copyNewestPostgreSQL(dir)
		if err != nil {
			return nil, errors.Join(err, os.RemoveAll(dir))
		}
	}
	command, err := preparePostgreSQL(home, dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}

	const attempts = 3
	for attempt := 1; ; attempt++ {
		server, err := launchPostgreSQL(command, dir)
		if err == nil {
			return server, nil
		}
		if attempt == attempts {
			return nil, fmt.Errorf("%w (directory %s)", err, dir)
		}
	}
}

// preparePostgreSQL creates a data directory under dir, and returns the command line that starts the server. The
// executables are in home. Both initdb and postgres refuse to run as root, so root runs them as an unprivileged user.
func preparePostgreSQL(home, dir string) (command []string, err error) {
	initdb := filepath.Join(home, "initdb")
	server := filepath.Join(home, "postgres")
	for _, program := range []string{initdb, server} {
		if _, err := os.Stat(program); err != nil {
			return nil, fmt.Errorf("%s: %w", program, errNotInstalled)
		}
	}
	version, err := exec.Command(server, "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("%s --version: %w", server, err)
	}
	templateDir, err := Cached("postgresql-data", append(version, postgreSQLAuthMethod...), func(home string) error { return initPostgreSQL(initdb, home) })
	if err != nil {
		return nil, err
	}
	if err := copyData(dir, templateDir); err != nil {
		return nil, err
	}
	return postgreSQLCommand(home, dir)
}

// postgreSQLCommand returns the command line of a server whose data is in dir/data.
func postgreSQLCommand(home, dir string) (command []string, err error) {
	data := filepath.Join(dir, "data")
	if err := os.Chmod(data, 0o700); err != nil { // the server requires these permissions
		return nil, err
	}
	userPrefix, err := unprivilegedPrefix(dir)
	if err != nil {
		return nil, err
	}
	return append(userPrefix, filepath.Join(home, "postgres"), "-D", data, "-k", dir, "-h", "127.0.0.1",
		"-c", fmt.Sprint("fsync=", syncsCommits()), "-c", "max_connections=1000", "-c", "max_prepared_transactions=200",
		"-c", "authentication_timeout=600"), nil // for a Java client that starts on a busy machine
}

// postgreSQLAuthMethod is the server's password authentication method. The default, SCRAM, would make both sides compute
// thousands of hashes for each connection.
const postgreSQLAuthMethod = "md5"

// initPostgreSQL initializes the data directory home/data. It runs initdb in a temporary directory and copies the
// result, because the unprivileged user cannot access the cache.
func initPostgreSQL(initdb, home string) (err error) {
	dir, err := os.MkdirTemp("", "qiao-initdb-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	password := filepath.Join(dir, "password")
	if err := os.WriteFile(password, []byte(testPassword), 0o644); err != nil {
		return err
	}
	userPrefix, err := unprivilegedPrefix(dir)
	if err != nil {
		return err
	}
	args := append(userPrefix, initdb, "--pgdata="+filepath.Join(dir, "data"), "--username="+testUser, "--pwfile="+password,
		"--auth-host="+postgreSQLAuthMethod, "--auth-local=trust", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync")
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", initdb, err, out)
	}
	return copyData(home, dir)
}

// unprivilegedPrefix returns a prefix for a command line that runs the command as an unprivileged user, and makes that user
// the owner of dir and its contents. If this process is not root, it does nothing and returns nil.
func unprivilegedPrefix(dir string) ([]string, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		u, err = user.Lookup("nobody")
		if err != nil {
			return nil, err
		}
	}
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return nil, err
	}
	setpriv, err := exec.LookPath("setpriv")
	if err != nil {
		return nil, fmt.Errorf("setpriv (util-linux): %w", errNotInstalled)
	}
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Chown(path, uid, -1))
	})
	return []string{setpriv, "--reuid=" + u.Uid, "--regid=" + u.Gid, "--clear-groups"}, err
}

// launchPostgreSQL makes one attempt to start a shared server on a free port, and returns its URL when it is ready.
func launchPostgreSQL(command []string, dir string) (server *url.URL, err error) {
	err = withReservedPort(func(port int) error {
		p, err := spawn(slices.Concat(command, []string{"-p", fmt.Sprint(port)}), dir)
		if err != nil {
			return err
		}
		server = postgreSQLURL(port)
		if err := awaitPostgreSQL(p, server, dir); err != nil {
			return p.killWithLog(err)
		}
		return nil
	})
	return server, err
}

func postgreSQLURL(port int) *url.URL {
	return &url.URL{
		Scheme: "postgres", User: url.UserPassword(testUser, testPassword),
		Host: net.JoinHostPort("127.0.0.1", fmt.Sprint(port)), RawQuery: "sslmode=disable",
	}
}

// awaitPostgreSQL waits until the server responds. It then checks the data directory, to make sure that the port has
// not been taken by a different PostgreSQL server.
func awaitPostgreSQL(p *process, server *url.URL, dir string) error {
	ctx, cancel := context.WithTimeout(context.Background(), StartTimeout)
	defer cancel()
	db, err := sql.Open("pgx", server.JoinPath("postgres").String())
	if err != nil {
		return err
	}
	defer db.Close()
	for {
		var data string
		err := db.QueryRowContext(ctx, "SHOW data_directory").Scan(&data)
		if err == nil {
			if want := filepath.Join(dir, "data"); data != want {
				return fmt.Errorf("the server on %s is another's: its data is in %s, ours in %s", server.Host, data, want)
			}
			return nil
		}
		if err := p.checkExited(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no answer within %s: %w", StartTimeout, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
