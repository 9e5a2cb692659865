package testenv

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// PgpoolII starts Pgpool-II for this test alone, in front of a primary and a replica, and returns a DSN that connects
// through it. The settings are extra lines for its configuration file. Pgpool-II sends every query that it considers
// read-only to the replica.
func PgpoolII(t testing.TB, primary, replica string, settings ...string) string {
	t.Helper()
	program, err := findProgram("pgpool")
	if errors.Is(err, errNotInstalled) {
		Missing(t, "Pgpool-II", "apt-get install pgpool2")
	}
	if err != nil {
		t.Fatal(err)
	}
	primaryURL, err := url.Parse(primary)
	if err != nil {
		t.Fatal(err)
	}
	replicaURL, err := url.Parse(replica)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "qiao-pgpool-")
	if err != nil {
		t.Fatal(err)
	}
	port := freePort(t)
	config := filepath.Join(dir, "pgpool.conf")
	// A weight of 0 keeps reads away from the primary. The indexed verbs are: 3 the
	// directory, 4 and 5 the user and password, 6 and 7 the ports of the primary and
	// the replica, and 8 the extra settings.
	text := fmt.Sprintf(`backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
port = %d
pcp_listen_addresses = ''
pcp_port = %d
socket_dir = '%[3]s'
pcp_socket_dir = '%[3]s'
pid_file_name = '%[3]s/pid'
logdir = '%[3]s'
num_init_children = 16
allow_clear_text_frontend_auth = on
sr_check_user = '%[4]s'
sr_check_password = '%[5]s'
backend_hostname0 = '127.0.0.1'
backend_port0 = %[6]s
backend_weight0 = 0
backend_hostname1 = '127.0.0.1'
backend_port1 = %[7]s
backend_weight1 = 1
%[8]s
`, port, freePort(t), dir, testUser, testPassword, primaryURL.Port(), replicaURL.Port(), strings.Join(settings, "\n"))
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}

	command, err := unprivilegedPrefix(dir)
	if err != nil {
		t.Fatal(err)
	}
	// The command is a call of setpriv if this process is root, and empty otherwise.
	// setpriv is needed in both cases, to choose the signal that Pgpool-II gets when
	// the test process dies.
	if len(command) == 0 {
		command = []string{"setpriv"}
	}
	command = slices.Insert(command, 1, "--pdeathsig=INT") // with KILL, its child processes would survive
	proxyURL := *primaryURL
	proxyURL.Host = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	s := newTestServer(t, "Pgpool-II", dir)
	s.command = append(command, program, "-n", "-f", config, "-F", filepath.Join(dir, "pcp.conf"))
	s.await = func(p *process) error { return awaitPing(p, proxyURL.String()) }
	s.start()
	t.Cleanup(func() {
		if err := s.Process().Signal(os.Interrupt); err != nil {
			t.Error(err)
		}
		_, _ = s.Process().Wait() // the exit status does not matter
	})
	return proxyURL.String()
}

// PostgreSQLReplica starts a lagging replica of a server from OwnPostgreSQL, and returns the replica's DSN. The replica
// keeps the primary's current state, because it applies later commits only after a day.
func PostgreSQLReplica(t testing.TB, primary string) (dsn string) {
	t.Helper()
	return postgreSQLStandby(t, primary, "-c", "recovery_min_apply_delay=1d")
}

// postgreSQLStandby starts a streaming replica from a base backup of the primary, and returns the replica's DSN.
func postgreSQLStandby(t testing.TB, primary string, options ...string) (dsn string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "qiao-replica-")
	if err != nil {
		t.Fatal(err)
	}
	s := newTestServer(t, "PostgreSQL's replica", dir)
	backup := exec.CommandContext(t.Context(), filepath.Join(postgreSQLHome, "pg_basebackup"),
		"--dbname="+primary, "--pgdata="+filepath.Join(dir, "data"), "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	if out, err := backup.CombinedOutput(); err != nil {
		t.Fatalf("copy the primary: %v\n%s", err, out)
	}
	command, err := postgreSQLCommand(postgreSQLHome, dir)
	if err != nil {
		t.Fatal(err)
	}
	return s.startPostgreSQL(command, options).JoinPath("postgres").String()
}
