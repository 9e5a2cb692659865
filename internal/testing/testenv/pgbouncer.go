package testenv

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// PgBouncer starts PgBouncer for this test alone, in front of the server of a DSN from the function PostgreSQL. It
// returns a DSN that connects through PgBouncer. The mode is its pool_mode, and settings are extra lines for its
// configuration file.
func PgBouncer(t testing.TB, dsn, mode string, settings ...string) string {
	t.Helper()
	program, err := findProgram("pgbouncer")
	if errors.Is(err, errNotInstalled) {
		Missing(t, "PgBouncer", "apt-get install pgbouncer")
	}
	if err != nil {
		t.Fatal(err)
	}
	server, err := url.Parse(dsn)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "qiao-pgbouncer-")
	if err != nil {
		t.Fatal(err)
	}
	port := freePort(t)
	password, _ := server.User.Password()
	config := filepath.Join(dir, "pgbouncer.ini")
	text := fmt.Sprintf("[databases]\n* = host=%s port=%s user=%s password=%s\n[pgbouncer]\nlisten_addr=127.0.0.1\nlisten_port=%d\nunix_socket_dir=\nauth_type=any\npool_mode=%s\n",
		server.Hostname(), server.Port(), server.User.Username(), password, port, mode)
	if err := os.WriteFile(config, []byte(text+strings.Join(settings, "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
	command, err := unprivilegedPrefix(dir) // PgBouncer refuses to run as root
	if err != nil {
		t.Fatal(err)
	}
	// The command is empty unless this process is root, and then runs setpriv.
	// Changing the user clears the signal that kills the server when the test
	// process dies, so setpriv must set it again.
	if len(command) > 0 {
		command = slices.Insert(command, 1, "--pdeathsig=KILL")
	}

	proxyURL := *server
	proxyURL.Host = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	s := newTestServer(t, "PgBouncer", dir)
	s.command = append(command, program, config)
	s.await = func(p *process) error { return awaitPing(p, proxyURL.String()) }
	s.start()
	return proxyURL.String()
}

// awaitPing waits until a PostgreSQL connection to dsn succeeds.
func awaitPing(p *process, dsn string) error {
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	ctx, cancel := context.WithTimeout(context.Background(), StartTimeout)
	defer cancel()
	for {
		err := db.PingContext(ctx)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if exitErr := p.checkExited(); exitErr != nil {
			return errors.Join(exitErr, err)
		}
		<-time.After(10 * time.Millisecond)
	}
}
