package play

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/internal/child"
)

// errNoServer means that MariaDB is not installed on this machine.
var errNoServer = errors.New("services in Java, and the mode xa, need a MySQL or MariaDB server: name one with --mysql 'user:password@tcp(host:port)/', or install one (apt-get install mariadb-server)")

// mariaDBData is the name of the server's data directory.
const mariaDBData = "mariadb"

// startMariaDB starts a private MariaDB server with its files in dir. It returns the process, and the DSN of a user who
// may create databases.
func startMariaDB(ctx context.Context, dir string) (server *child.Process, dsn string, err error) {
	daemon, errDaemon := findProgram("mariadbd")
	install, errInstall := findProgram("mariadb-install-db")
	if err := errors.Join(errDaemon, errInstall); err != nil {
		return nil, "", fmt.Errorf("%w: %w", errNoServer, err)
	}
	options := []string{"--no-defaults", "--datadir=" + filepath.Join(dir, mariaDBData), "--innodb-log-file-size=16M", "--tmpdir=" + dir}
	if os.Geteuid() == 0 {
		options = append(options, "--user=root")
	}
	if err := runCommand(ctx, dir, install, append(options, "--skip-test-db", "--auth-root-authentication-method=socket")...); err != nil {
		return nil, "", err
	}

	var ports child.Ports
	defer ports.Release() // the server has bound the port by then
	address, err := ports.Free(loopback)
	if err != nil {
		return nil, "", err
	}
	cfg := mysql.NewConfig()
	cfg.User = "shop"
	cfg.Passwd = rand.Text()
	cfg.Net = "tcp"
	cfg.Addr = address
	initFile := filepath.Join(dir, "users.sql")
	text := fmt.Sprintf("CREATE USER shop@'%%' IDENTIFIED BY '%s';\nGRANT ALL PRIVILEGES ON *.* TO shop@'%%';\n", cfg.Passwd)
	if err := os.WriteFile(initFile, []byte(text), 0o600); err != nil {
		return nil, "", err
	}

	port := address[len(loopback+":"):]
	server = &child.Process{
		Name: "mariadb", Address: address, Log: filepath.Join(dir, "mariadb.log"), Signal: syscall.SIGTERM,
		Command: append(append([]string{daemon}, options...), "--init-file="+initFile, "--skip-name-resolve",
			"--bind-address="+loopback, "--port="+port,
			"--socket="+filepath.Join(dir, "socket"), "--pid-file="+filepath.Join(dir, "pid"),
			"--connect-timeout=600",         // for a Java service that starts on a busy machine
			"--innodb-flush-method=nosync"), // the data is temporary, and need not survive a crash of the machine
	}
	return server, cfg.FormatDSN(), server.Start(ctx)
}

// findProgram returns the path of a program. Besides the PATH it searches /usr/sbin, where Debian installs servers, and which
// is missing from an ordinary user's PATH.
func findProgram(program string) (string, error) {
	path, err := exec.LookPath(program)
	if err == nil {
		return path, nil
	}
	path = filepath.Join("/usr/sbin", program)
	if _, statErr := os.Stat(path); statErr != nil {
		return "", err
	}
	return path, nil
}
