package testenv

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
)

// ReplicatedPostgreSQL starts a primary and an asynchronous standby for one test, and returns their DSNs.
func ReplicatedPostgreSQL(t testing.TB) (primary, replica string) {
	t.Helper()
	_, primary = OwnPostgreSQL(t)
	return primary, postgreSQLStandby(t, primary)
}

// ReplicatedMariaDB starts a primary and an asynchronous read-only replica for one test, and returns their DSNs.
func ReplicatedMariaDB(t testing.TB) (primary, replica string) {
	t.Helper()
	_, primary = OwnMariaDB(t, "--log-bin=binlog", "--server-id=1")
	_, replica = OwnMariaDB(t, "--server-id=2", "--read-only")
	cfg, err := mysql.ParseDSN(primary)
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(cfg.Addr)
	for _, step := range []struct{ dsn, statement string }{
		{primary, "GRANT REPLICATION SLAVE ON *.* TO copy@'127.0.0.1' IDENTIFIED BY 'copy'"},
		{primary, "RESET MASTER"}, // the replica has the empty database already
		{replica, "CHANGE MASTER TO master_host = '127.0.0.1', master_user = 'copy', master_password = 'copy', master_port = " + port},
		{replica, "START SLAVE"},
	} {
		if err := execute(t.Context(), step.dsn, step.statement); err != nil {
			t.Fatalf("%s: %v", step.statement, err)
		}
	}
	return primary, replica
}

// SynchronousPostgreSQL starts a primary that acknowledges a commit only after its standby has received the commit. It
// returns the primary's server and both DSNs.
func SynchronousPostgreSQL(t testing.TB) (server *Server, primary, standby string) {
	t.Helper()
	server, primary = OwnPostgreSQL(t, "-c", "synchronous_standby_names=*")
	standby = postgreSQLStandby(t, primary)
	awaitTrue(t, "pgx", primary, "SELECT sync_state = 'sync' FROM pg_stat_replication")
	return server, primary, standby
}

// Galera starts a Galera cluster of one node, and returns the DSN of an empty database on it.
func Galera(t testing.TB) (dsn string) {
	t.Helper()
	return GaleraCluster(t, 1)[0]
}

// GaleraCluster starts a Galera cluster for one test, and returns the DSN of one empty database on each node.
func GaleraCluster(t testing.TB, nodes int) (dsns []string) {
	t.Helper()
	Integration(t)
	const library = "/usr/lib/galera/libgalera_smm.so"
	if _, err := os.Stat(library); err != nil {
		Missing(t, "Galera", "apt-get install galera-4")
	}
	node := mariaDB.serverKind
	node.prepare = prepareGaleraNode
	var servers []*mysql.Config
	var earlierNodes []string
	for range nodes {
		address := FreeAddress(t)
		_, cfg := node.startOwn(t, freePort(t), []string{
			"--wsrep-on=ON", "--binlog-format=ROW", "--wsrep-provider=" + library, "--wsrep-node-address=127.0.0.1",
			"--wsrep-cluster-address=gcomm://" + strings.Join(earlierNodes, ","),
			"--wsrep-provider-options=gcache.size=16M;gmcast.listen_addr=tcp://" + address + ";ist.recv_addr=" + FreeAddress(t),
			"--wsrep-sst-receive-address=" + FreeAddress(t),
		})
		servers = append(servers, cfg)
		earlierNodes = append(earlierNodes, address)
	}
	return createOwnDatabase(t, servers...)
}

// prepareGaleraNode is like prepareMariaDB, but avoids running the server as root. A joining node receives its data
// files through an rsync daemon, which would drop root's privileges and then be unable to write the files.
func prepareGaleraNode(dir string) (command []string, err error) {
	command, err = prepareMariaDB(dir)
	if err != nil {
		return nil, err
	}
	userPrefix, err := unprivilegedPrefix(dir)
	// The prefix is a call of setpriv, or empty if this process is not root.
	// Changing the user clears the signal that kills the server when the test
	// process dies, so setpriv must set it again.
	if len(userPrefix) > 0 {
		userPrefix = slices.Insert(userPrefix, 1, "--pdeathsig=KILL")
	}
	return append(userPrefix, command...), err
}

// MySQLGroup starts a replication group of MySQL 8.4 for one test, and returns the DSN of one empty database on each
// member. Unless multiPrimary is set, only the first member takes writes.
func MySQLGroup(t testing.TB, members int, multiPrimary bool) (dsns []string) {
	t.Helper()
	var id [6]byte
	_, _ = rand.Read(id[:]) // it never fails
	var servers []*mysql.Config
	for i := range members {
		port := freePort(t)
		address := fmt.Sprint("127.0.0.1:", port)
		_, cfg := mySQL.startOwn(t, port, []string{
			"--log-bin=binlog", "--performance-schema=ON", fmt.Sprint("--server-id=", i+1), "--report-host=127.0.0.1",
			"--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--plugin-load-add=group_replication.so",
			fmt.Sprintf("--group-replication-group-name=00000000-0000-4000-8000-%x", id),
			fmt.Sprint("--group-replication-single-primary-mode=", !multiPrimary),
			"--group-replication-start-on-boot=OFF", "--group-replication-recovery-get-public-key=ON",
			// The XCOM stack, which is the alternative, would listen on all interfaces.
			"--group-replication-communication-stack=MYSQL", "--group-replication-local-address=" + address,
		})
		servers = append(servers, cfg)
		err := execute(t.Context(), cfg.FormatDSN(),
			"RESET BINARY LOGS AND GTIDS", // each member has already created the test user locally
			"CHANGE REPLICATION SOURCE TO SOURCE_USER = '"+testUser+"', SOURCE_PASSWORD = '"+testPassword+"' FOR CHANNEL 'group_replication_recovery'",
			"SET GLOBAL group_replication_group_seeds = '"+servers[0].Addr+"'",
			fmt.Sprint("SET GLOBAL group_replication_bootstrap_group = ", i == 0),
			"START GROUP_REPLICATION",
			"SET GLOBAL group_replication_bootstrap_group = OFF")
		if err != nil {
			t.Fatalf("start member %d of the group: %v", i, err)
		}
		awaitTrue(t, "mysql", cfg.FormatDSN(), "SELECT member_state = 'ONLINE' AND (member_role = 'SECONDARY' OR NOT @@read_only) "+
			"FROM performance_schema.replication_group_members WHERE member_id = @@server_uuid")
	}
	return createOwnDatabase(t, servers...)
}

// awaitTrue repeats a query until it returns true.
func awaitTrue(t testing.TB, driver, dsn, query string) {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for deadline := time.Now().Add(StartTimeout); ; <-time.After(20 * time.Millisecond) {
		var done bool
		err := db.QueryRowContext(t.Context(), query).Scan(&done)
		if err == nil && done {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: not true within %s: %v", query, StartTimeout, err)
		}
	}
}
