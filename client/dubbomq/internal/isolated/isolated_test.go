package isolated

import (
	"bytes"
	"database/sql"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

var long = flag.Bool("long", false, "run the test across two networks")

const (
	nameServer    = testenv.NamespaceAddress + ":9876"
	relayVariable = "QIAO_TEST_RELAY"
	javaVariable  = "QIAO_TEST_BILLING"
	relayModule   = "../../../rocketmq"
	// These values are sent only between services and coordinators.
	token           = "a-token-that-stays-secret-of-"
	actionName      = "grant-the-points"
	javaCertificate = "certificate-of-billing"
)

func TestBooksBalanceAcrossTwoNetworks(t *testing.T) {
	if !testenv.InNamespace() {
		if !*long {
			testenv.LeftTo(t, "make isolated")
		}
		testenv.MariaDB(t) // If MariaDB is missing, this explains how to install it.
		t.Log("building, then running for a few minutes")
		testenv.RunInNamespace(t, testenv.RocketMQEnvironment(t), testenv.QiaoVariable+"="+testenv.QiaoProgram(t),
			relayVariable+"="+buildRelay(t), javaVariable+"="+buildJava(t))
		return
	}
	self := must(os.Executable())
	a := testenv.NewAuthority(t)
	t.Chdir(a.Path(""))
	a.Issue("server")
	a.Issue(javaCertificate)
	central := newNetwork(t, 1)
	remote := newNetwork(t, 2)
	broker := testenv.RocketMQ(t, "brokerIP1="+testenv.NamespaceAddress)
	nodes := startCluster(t, central)
	relay := func(flags string) []string {
		return append([]string{os.Getenv(relayVariable), "--name-servers", nameServer}, strings.Fields(flags)...)
	}
	far := central("central-relay", relay(eachNode("--coordinator 127.0.0.1:700# "))...)
	near := remote("stock-relay", relay(eachNode("--forward 127.0.0.1:800#=127.0.0.1:700# ")+"--tls-ca-file ca.crt")...)
	javaRelay := remote("billing-relay", relay(eachNode("--forward 127.0.0.1:900#=127.0.0.1:700# ")+
		"--tls-ca-file ca.crt --tls-cert-file "+javaCertificate+".crt --tls-key-file "+javaCertificate+".key")...)
	billingDB := startMariaDB(t, remote)

	ordersDSN, ordersDB := newDatabase(t, "CREATE TABLE orders (id TEXT NOT NULL PRIMARY KEY)")
	stockDSN, stockDB := newDatabase(t, `CREATE TABLE deliveries (id TEXT NOT NULL PRIMARY KEY);
CREATE TABLE points (reserved INT, granted INT); INSERT INTO points VALUES (0, 0)`)
	stock := remote("stock", self, "service", "stock", stockDSN, "127.0.0.1:8001", "127.0.0.1:8002", "127.0.0.1:8003")
	orders := central("orders", self, "service", "orders", ordersDSN, "127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003")
	remote("second-stock", self, "service", "stock", stockDSN, "127.0.0.1:8001", "127.0.0.1:8002", "127.0.0.1:8003")
	billing := remote("billing", testenv.Java(os.Getenv(javaVariable),
		"-Dtransport.rpcTmRequestTimeout=5000", "-Dtransport.rpcRmRequestTimeout=5000", // Java waits this long after each kill.
		"-Dservice.default.grouplist="+eachNode(";127.0.0.1:900#")[1:], "qiao.Billing").Args...)
	b := books{ordersDB, stockDB, billingDB, orders, billing}
	b.awaitCommits(t, "the start")
	stock.Stop()
	b.awaitCommits(t, "one of two providers has stopped")
	stock.Restart()
	for _, p := range []*process{near, javaRelay, far, stock, orders, billing} {
		p.Kill()
		p.Restart()
		b.awaitCommits(t, "kill -9 of "+p.name)
	}
	for _, p := range nodes { // One of these nodes is the leader.
		p.Kill()
		b.awaitCommits(t, "kill -9 of "+p.name)
		p.Restart()
	}
	broker.Kill()
	broker.Restart()
	b.awaitCommits(t, "kill -9 and restart of the broker")

	require.NoError(t, os.WriteFile("stop", nil, 0o600))
	orders.awaitLog("stopped ordering")
	billing.awaitLog("stopped billing")
	b.requireBalance(t)
	broker.Kill()
	requireNoSecrets(t, broker.Dir)
	t.Log("no secret in the broker; consistent: yes")
}

// startMariaDB starts the Java service's database in the given network. The test reads the database through a Unix
// socket.
func startMariaDB(t *testing.T, network func(string, ...string) *process) *sql.DB {
	require.NoError(t, os.MkdirAll("mariadb/billing", 0o700))
	network("mariadb", "sh", "-c", `PATH=$PATH:/usr/sbin; exec mariadbd --no-defaults --user=root --datadir="$PWD/mariadb" `+
		"--socket=./socket --bind-address=127.0.0.1 --skip-grant-tables").awaitLog("ready for connections")
	db := must(sql.Open("mysql", "root@unix(mariadb/socket)/billing"))
	t.Cleanup(func() { _ = db.Close() })
	must(db.Exec("CREATE TABLE invoices (id VARCHAR(99) PRIMARY KEY)"))
	must(db.Exec("CREATE TABLE charges (id VARCHAR(99) PRIMARY KEY, state VARCHAR(9))"))
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, schema.MySQL))
	return db
}

// eachNode repeats a text with each node's number in place of #.
func eachNode(text string) (all string) {
	for _, n := range "123" {
		all += strings.ReplaceAll(text, "#", string(n))
	}
	return all
}

// startCluster starts three coordinator nodes on the loopback interface of the given network.
func startCluster(t *testing.T, network func(string, ...string) *process) (nodes []*process) {
	credentials := "billing: {certificates: [" + javaCertificate + "]}\n"
	for _, name := range []string{"orders", "stock"} {
		require.NoError(t, os.WriteFile(name+".token", []byte(token+name), 0o600))
		credentials += fmt.Sprintf("%s: {tokens: [%s]}\n", name, token+name)
	}
	require.NoError(t, os.WriteFile("credentials.yaml", []byte(credentials), 0o600))
	for _, n := range []string{"1", "2", "3"} {
		nodes = append(nodes, network("coordinator-"+n, append([]string{
			testenv.QiaoProgram(t), "server", "--listen", "127.0.0.1:700" + n, "--data", "data" + n,
			"--cluster-node", "n" + n, "--cluster-nodes", eachNode(",n#=127.0.0.1:700#")[1:],
			"--credentials-file", "credentials.yaml",
			"--tls-cert-file", "server.crt", "--tls-key-file", "server.key", "--tls-ca-file", "ca.crt",
		}, testenv.Patient...)...))
	}
	return nodes
}

func requireNoSecrets(t *testing.T, dir string) {
	sawRelay := false
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		for _, secret := range []string{token, actionName, javaCertificate} {
			require.False(t, bytes.Contains(content, []byte(secret)), "%s has %s", path, secret)
		}
		sawRelay = sawRelay || strings.Contains(path, "commitlog") && bytes.Contains(content, []byte("qiao-relay"))
		return err
	}))
	require.True(t, sawRelay, "the relays' messages were not among the files")
}

func newDatabase(t *testing.T, ddl string) (string, *sql.DB) {
	dsn := testenv.SQLite(t)
	db := must(sql.Open("sqlite", dsn))
	t.Cleanup(func() { _ = db.Close() })
	must(db.Exec(ddl))
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, schema.SQLite))
	require.NoError(t, fence.CreateTable(t.Context(), db, "sqlite"))
	return dsn, db
}

func value[T any](db *sql.DB, query string) T {
	var v T
	return *must(&v, db.QueryRow(query).Scan(&v))
}

func buildRelay(t *testing.T) string {
	program := filepath.Join(t.TempDir(), "qiao-relay")
	out, err := exec.Command("go", "-C", relayModule, "build", "-o", program, "./qiao-relay").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}

func TestBillingCompiles(t *testing.T) { buildJava(t) }

func buildJava(t *testing.T) (classpath string) {
	testenv.NeedJava(t)
	const settings = relayModule + "/testdata/java"
	libraries := must(testenv.MavenClasspath(must(os.ReadFile("../../../../test/javaclient/peer/pom.xml"))))
	sources := map[string][]byte{"qiao/Billing.java": must(os.ReadFile("testdata/Billing.java"))}
	jar, err := testenv.CompileJava(libraries, sources, settings)
	require.NoError(t, err)
	return jar + ":" + libraries
}
