package testenv

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
)

const (
	// The test user has a password, so that tests can notice if a program prints or stores credentials.
	testUser     = "qiao"
	testPassword = "secret"
)

// StartTimeout is the longest time to wait for a program to become ready. It is only meant to catch a program that
// never starts, so it is generous. A Java server needs 15 seconds of CPU time to start, and may get a twentieth of a
// CPU on a busy machine.
const StartTimeout = 15 * time.Minute

// errNotInstalled means that a program which a server needs is not installed.
var errNotInstalled = errors.New("not installed")

// MySQLServer is a kind of server that speaks MySQL's protocol and dialect.
type MySQLServer struct {
	Name string
	// Database returns the DSN of a new empty database, like the function MariaDB.
	Database func(t testing.TB) (dsn string)
}

// MySQLServers returns the servers on which every test suite for the MySQL dialect runs.
func MySQLServers() []MySQLServer {
	return []MySQLServer{{"MariaDB", MariaDB}, {"MySQL", MySQL}}
}

// OwnMySQLServers is like MySQLServers, but its servers are never shared with other processes. Tests may therefore
// change their global settings.
func OwnMySQLServers() []MySQLServer {
	return []MySQLServer{{"MariaDB", processLocalMariaDB.database}, {"MySQL", processLocalMySQL.database}}
}

// serverKind describes how to find or start one kind of MySQL-compatible server, such as MariaDB or MySQL 8.4.
type serverKind struct {
	name     string
	variable string // environment variable with the DSN of a running server to use instead; may be empty
	remedy   string // the command that installs the server if it is missing
	// prepare creates the data directory dir/data, and returns the command line that starts a server on it. The caller
	// appends runOptions.
	prepare func(dir string) (command []string, err error)
}

// sharedServer is a server that all tests of this process share. It is started when the first test needs it.
type sharedServer struct {
	serverKind
	// config starts or finds the server on its first call. The returned configuration names no database.
	config func() (*mysql.Config, error)
}

// newSharedServer returns a sharedServer of the given kind, without starting it.
func newSharedServer(p serverKind) sharedServer {
	return sharedServer{p, sync.OnceValues(p.startOrUse)}
}

// processLocal returns a second server of the same kind, which is never shared with other processes.
func (s sharedServer) processLocal() sharedServer {
	p := s.serverKind
	p.variable = ""
	return newSharedServer(p)
}

// database creates an empty database for one test, and returns its DSN. The database is dropped when the test ends.
func (s sharedServer) database(t testing.TB) (dsn string) {
	t.Helper()
	Integration(t)
	server, err := s.config()
	if errors.Is(err, errNotInstalled) {
		remedy := s.remedy
		if s.variable != "" {
			remedy += ", or set " + s.variable + " to a running server"
		}
		Missing(t, s.name, remedy)
	}
	if err != nil {
		t.Fatalf("start %s: %v", s.name, err)
	}
	name := "qiao_test_" + strings.ToLower(rand.Text()[:12])
	if err := execute(t.Context(), server.FormatDSN(), "CREATE DATABASE "+name+" CHARACTER SET utf8mb4"); err != nil {
		t.Fatalf("create a test database: %v", err)
	}
	t.Cleanup(func() {
		if err := execute(context.Background(), server.FormatDSN(), "DROP DATABASE "+name); err != nil {
			t.Errorf("drop the test database: %v", err)
		}
	})
	cfg := server.Clone()
	cfg.DBName = name
	return cfg.FormatDSN()
}

// startOrUse returns the configuration of the running server that the environment names, or else starts a server.
func (p serverKind) startOrUse() (*mysql.Config, error) {
	dsn := ""
	if p.variable != "" {
		dsn = runningServerDSN(p.variable)
	}
	if dsn == "" {
		return p.start()
	}
	cfg, err := mysql.ParseDSN(dsn)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.variable, err)
	}
	cfg.DBName = ""
	return cfg, nil
}

// start starts a server in a temporary directory. It makes several attempts, because another process may take the free
// port before the server binds it.
func (p serverKind) start() (*mysql.Config, error) {
	// The path of a Unix socket must be short, so use the system's temporary directory.
	dir, err := os.MkdirTemp("", "qiao-server-")
	if err != nil {
		return nil, err
	}
	command, err := p.prepare(dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	const attempts = 3
	for attempt := 1; ; attempt++ {
		cfg, err := launchMySQL(command, dir)
		if err == nil {
			return cfg, nil
		}
		if attempt == attempts {
			return nil, fmt.Errorf("%w (directory %s)", err, dir)
		}
	}
}

// dataOptions returns the options that are needed both to initialize a data directory and to run a server on it.
func dataOptions(dir string) []string {
	options := []string{"--no-defaults", "--datadir=" + filepath.Join(dir, "data")}
	if os.Geteuid() == 0 {
		options = append(options, "--user=root")
	}
	return options
}

// syncsCommits reports whether databases should fsync their commits as in production, which benchmarks require. Tests
// do not need fsync, because the writes of a killed server survive unless the whole machine crashes.
func syncsCommits() bool { return os.Getenv("QIAO_TEST_FSYNC") != "" }

// runOptions returns the options for running a MySQL or MariaDB server on a port, with its files in dir.
func runOptions(dir string, port int) []string {
	flush := "nosync"
	if syncsCommits() {
		flush = "fsync"
	}
	return []string{
		// Use a private temporary directory, because the servers of other test processes would create files with the
		// same names in the shared directory.
		"--tmpdir=" + dir,
		"--innodb-flush-method=" + flush,
		"--bind-address=127.0.0.1", fmt.Sprintf("--port=%d", port),
		"--socket=" + filepath.Join(dir, "socket"), "--pid-file=" + filepath.Join(dir, "pid"),
		"--skip-name-resolve", "--max-connections=1000",
		// A Java client loads its driver's classes in the middle of its first login. On a busy
		// machine that takes longer than the 10 seconds that the server allows by default.
		"--connect-timeout=600", "--net-read-timeout=600", "--net-write-timeout=600",
	}
}

// process is a started server process and its directory.
type process struct {
	cmd *exec.Cmd
	dir string
}

// killWithLog kills a server that did not become ready, and returns err with the end of the server's log appended.
func (p *process) killWithLog(err error) error {
	log, _ := os.ReadFile(filepath.Join(p.dir, "log"))
	_ = p.cmd.Process.Kill()
	return fmt.Errorf("%w\n%s", err, tail(log, 2000))
}

// launchMySQL makes one attempt to start a shared MySQL or MariaDB server on a free port, and returns its configuration
// when it is ready.
func launchMySQL(command []string, dir string) (cfg *mysql.Config, err error) {
	err = withReservedPort(func(port int) error {
		p, err := spawn(slices.Concat(command, runOptions(dir, port)), dir)
		if err != nil {
			return err
		}
		cfg, err = awaitMySQL(p, dir, port)
		if err != nil {
			return p.killWithLog(err)
		}
		return nil
	})
	return cfg, err
}

// awaitMySQL waits until a MySQL or MariaDB server responds, and creates the test user on it. It then checks that a
// different server has not taken the port.
func awaitMySQL(p *process, dir string, port int) (*mysql.Config, error) {
	ctx, cancel := context.WithTimeout(context.Background(), StartTimeout)
	defer cancel()
	root := mysql.NewConfig()
	root.User = "root"
	root.Net = "unix"
	root.Addr = filepath.Join(dir, "socket")
	cfg := mysql.NewConfig()
	cfg.User = testUser
	cfg.Passwd = testPassword
	cfg.Net = "tcp"
	cfg.Addr = net.JoinHostPort("127.0.0.1", fmt.Sprint(port))

	for {
		err := execute(ctx, root.FormatDSN(),
			"CREATE USER IF NOT EXISTS '"+testUser+"'@'%' IDENTIFIED BY '"+testPassword+"'",
			"GRANT ALL PRIVILEGES ON *.* TO '"+testUser+"'@'%' WITH GRANT OPTION")
		if err == nil {
			return cfg, checkServerIdentity(ctx, cfg, dir)
		}
		if err := p.checkExited(); err != nil {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("no answer within %s: %w", StartTimeout, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// checkServerIdentity verifies that the server at cfg's address has its Unix socket in dir, and so is the server that this process
// has started.
func checkServerIdentity(ctx context.Context, cfg *mysql.Config, dir string) error {
	db, err := sql.Open("mysql", cfg.FormatDSN())
	if err != nil {
		return err
	}
	defer db.Close()
	var socket string
	if err := db.QueryRowContext(ctx, "SELECT @@socket").Scan(&socket); err != nil {
		return fmt.Errorf("ask %s for its socket: %w", cfg.Addr, err)
	}
	if want := filepath.Join(dir, "socket"); socket != want {
		return fmt.Errorf("the server on %s is another's: its socket is %s, ours %s", cfg.Addr, socket, want)
	}
	return nil
}

// execute runs statements on a MySQL or MariaDB server.
func execute(ctx context.Context, dsn string, statements ...string) error {
	return executeOn(ctx, "mysql", dsn, statements...)
}

func executeOn(ctx context.Context, driver, dsn string, statements ...string) error {
	db, err := sql.Open(driver, dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return nil
}

// tail returns the last n bytes of log, or the whole log if it is shorter.
func tail(log []byte, n int) []byte {
	return log[max(0, len(log)-n):]
}
