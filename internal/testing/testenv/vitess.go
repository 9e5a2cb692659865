package testenv

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/go-sql-driver/mysql"
)

// VitessProgram compiles vtcombo, which runs vtgate and all tablets in one process, and returns its path. The first
// call takes several minutes.
func VitessProgram(t testing.TB) string {
	t.Helper()
	return goCommand(t, "vitess.io/vitess", "v0.24.4", "go/cmd/vtcombo")
}

// Vitess starts the executable from VitessProgram on top of MySQL, with extra command-line options. The keyspace
// "whole" has one shard, and "split" has two. Vitess returns the DSN of vtgate, to which the caller appends a keyspace.
// Call it only inside a network namespace (see RunInNamespace).
func Vitess(t testing.TB, program string, options ...string) (dsn string) {
	t.Helper()
	var backend *mysql.Config
	// shard creates a MySQL database for one shard, and returns the shard's part of the topology. All of these
	// databases are on the same server, so the last value of backend has the address and credentials for all of them.
	shard := func(name string) string {
		var err error
		backend, err = mysql.ParseDSN(MySQL(t))
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("shards:{name:%q db_name_override:%q}", name, backend.DBName)
	}
	// Give each shard one tablet, its primary. replica_count includes the primary.
	// rdonly_count is -1 to ask for no read-only tablets, because 0 would select
	// Vitess's default.
	const onlyPrimaries = "replica_count:1 rdonly_count:-1"
	// Both keyspaces get onlyPrimaries (%[1]s). "whole" gets the shard "0", and
	// "split" gets "-80" and "80-", the two halves of the key range. These calls of
	// shard also set backend, which is used below.
	topology := fmt.Sprintf(`keyspaces:{name:"whole" %[1]s %s} keyspaces:{name:"split" %[1]s %[3]s %s}`,
		onlyPrimaries, shard("0"), shard("-80"), shard("80-"))

	dir, err := os.MkdirTemp("", "qiao-vitess-") // other users cannot access t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	s := newTestServer(t, "Vitess", dir)
	for keyspace, vschema := range map[string]string{"whole": `{}`, "split": `{"sharded": true}`} {
		dir := filepath.Join(s.dir, keyspace)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "vschema.json"), []byte(vschema), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	host, backendPort, _ := net.SplitHostPort(backend.Addr)
	port := freePort(t)
	s.command = append(unprivilegedCommand(t, program, dir),
		"--proto-topo", topology, "--schema-dir", s.dir, "--db-host", host, "--db-port", backendPort, "--db-charset", "utf8mb4",
		"--tablet-types-to-wait", "PRIMARY",
		"--bind-address", "127.0.0.1", "--port", fmt.Sprint(freePort(t)),
		"--mysql-server-bind-address", "127.0.0.1", "--mysql-server-port", fmt.Sprint(port), "--mysql-auth-server-impl", "none",
	)
	for _, role := range []string{"app", "dba", "allprivs", "filtered"} {
		s.command = append(s.command, "--db-"+role+"-user", backend.User, "--db-"+role+"-password", backend.Passwd)
	}
	s.command = append(s.command, options...)
	dsn = fmt.Sprintf("test@tcp(127.0.0.1:%d)/", port)
	s.await = func(p *process) error {
		return p.awaitReady(func() (bool, error) {
			err := execute(t.Context(), dsn+"whole", "SHOW TABLES")
			return err == nil, err
		})
	}
	s.start()
	return dsn
}

// unprivilegedCommand returns a command line that runs a program as an unprivileged user, because Vitess refuses to run as
// root. That user cannot read root's cache, so the program is copied into dir.
func unprivilegedCommand(t testing.TB, program, dir string) []string {
	content, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	copied := filepath.Join(dir, filepath.Base(program))
	if err := os.WriteFile(copied, content, 0o700); err != nil {
		t.Fatal(err)
	}
	command, err := unprivilegedPrefix(dir)
	if err != nil {
		t.Fatal(err)
	}
	// The command is a call of setpriv, or nil if this process is not root. Changing
	// the user clears the signal that kills the server when the test process dies,
	// so setpriv must set it again.
	if command != nil {
		command = append(command, "--pdeathsig=KILL")
	}
	return append(command, copied)
}
