package sharding

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// startArana runs Arana with the sample's configuration in front of two shards. With only one shard, both tables are
// placed in it.
func startArana(t *testing.T, program string, shards ...string) (arana *testenv.Server, dsn string) {
	config, err := os.ReadFile("../../samples/shards/arana.yaml")
	require.NoError(t, err)
	traces := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(traces.Close)
	edits := []string{"http://127.0.0.1:14268", traces.URL, "~/arana/logs", "logs"}
	for i := range 2 {
		cfg, err := mysql.ParseDSN(shards[i%len(shards)])
		require.NoError(t, err)
		_, port, _ := net.SplitHostPort(cfg.Addr)
		edits = append(edits, fmt.Sprint("3306, username: bank, password: secret, database: bank", i),
			fmt.Sprintf("%s, username: %q, password: %q, database: %s", port, cfg.User, cfg.Passwd, cfg.DBName))
	}
	if len(shards) == 1 {
		edits = append(edits, "- {name: bank_0001, nodes: [n1]}", "", "bank_${0000..0001}", "bank_${0000..0000}",
			`db_rules: [{columns: [{name: id}], expr: "$0 % 2`, `db_rules: [{columns: [{name: id}], expr: "$0 % 1`)
	}
	dsn = "bank:secret@tcp(127.0.0.1:13306)/bank"
	return testenv.Arana(t, program, strings.NewReplacer(edits...).Replace(string(config)+swappedTable), dsn), dsn
}

// swappedTable is appended to the sample's configuration. It defines a table that stores each key on the opposite shard
// from the table account.
const swappedTable = `                - name: bank.swapped
                  db_rules: [{columns: [{name: id}], expr: "($0 + 1) % 2"}]
                  tbl_rules: [{columns: [{name: id}], expr: "($0 + 1) % 2"}]
                  topology: {db_pattern: "bank_${0000..0001}", tbl_pattern: "swapped_${0000..0001}"}
`

const proxyPOM = `<project><modelVersion>4.0.0</modelVersion>
<groupId>io.qiao</groupId><artifactId>proxy</artifactId><version>1</version><dependencies>
<dependency><groupId>org.apache.shardingsphere</groupId><artifactId>shardingsphere-proxy-bootstrap</artifactId>
  <version>5.1.0</version></dependency>
<dependency><groupId>com.mysql</groupId><artifactId>mysql-connector-j</artifactId><version>8.0.33</version></dependency>
</dependencies></project>`

const proxyUsers = `rules:
- !AUTHORITY {users: ["bank@:secret"], provider: {type: ALL_PRIVILEGES_PERMITTED}}`

const proxyRules = `rules:
- !SHARDING
  tables:
    account:
      actualDataNodes: ds0.account_0000,ds1.account_0001
      databaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: by_id}}
  shardingAlgorithms:
    by_id: {type: MOD, props: {sharding-count: 2}}`

// startShardingSphere runs ShardingSphere-Proxy in front of two shards.
func startShardingSphere(t *testing.T, classpath, driver string, shards ...string) (dsn string) {
	config := "schemaName: bank\ndataSources:\n"
	for i, shard := range shards {
		jdbc, err := url.Parse(testenv.JDBC(t, shard))
		require.NoError(t, err)
		config += fmt.Sprintf("  ds%d: {url: %q, username: %q, password: %q}\n",
			i, jdbc, jdbc.Query().Get("user"), jdbc.Query().Get("password"))
	}
	config += proxyRules
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "server.yaml"), []byte(proxyUsers), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "config-bank.yaml"), []byte(config), 0o600))
	t.Chdir(dir) // the proxy writes its logs to the working directory
	testenv.StartJava(t, classpath, "started successfully", nil, "org.apache.shardingsphere.proxy.Bootstrap", "3307", dir)
	if driver == "pgx" {
		return "postgres://bank:secret@127.0.0.1:3307/bank?sslmode=disable"
	}
	return "bank:secret@tcp(127.0.0.1:3307)/bank"
}
