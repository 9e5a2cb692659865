package main

import (
	"database/sql"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"text/template"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

// programsVariable passes the directory of the example's programs into the network namespace.
const programsVariable = "QIAO_TEST_DUBBO_PROGRAMS"

// dubboProtocols maps dubbo-go's name of each protocol to the option that selects it.
var dubboProtocols = map[string]string{"dubbo": "protocol.WithDubbo()", "tri": "protocol.WithTriple()"}

// The example of docs/dubbo.md works in a new module, with the versions that the steps of docs/installing.md select.
func TestDubboExampleInANewModule(t *testing.T) {
	testenv.Integration(t)
	testenv.UsesTree()
	if !testenv.InNamespace() { // dubbo-go listens on all interfaces, and the example has fixed ports
		testenv.RunInNamespace(t, programsVariable+"="+buildDubboExample(t))
		return
	}
	for name := range dubboProtocols {
		t.Run(name, func(t *testing.T) {
			program := filepath.Join(os.Getenv(programsVariable), name)
			registry := testenv.ZooKeeper(t).Addr()
			t.Setenv("COORDINATOR", servertest.Start(t))
			t.Setenv("REGISTRY", registry)
			stockDSN, stock := createDatabase(t,
				"CREATE TABLE stock (item VARCHAR(20) PRIMARY KEY, n INT, CONSTRAINT sold_out CHECK (n >= 0))",
				"INSERT INTO stock VALUES ('lamp', 10), ('hat', 0)")
			ordersDSN, orders := createDatabase(t, "CREATE TABLE orders (number VARCHAR(20) PRIMARY KEY, item VARCHAR(20))")
			startService(t, registry, "127.0.0.1:20001", program, "stock", stockDSN)
			startService(t, registry, "127.0.0.1:20000", program, "orders", ordersDSN)

			customer := exec.CommandContext(t.Context(), program, "customer", stockDSN)
			customer.Dir = t.TempDir()
			out, err := customer.CombinedOutput()
			require.NoError(t, err, "%s", out)
			assert.Contains(t, string(out), "committed: <nil>\n")
			assert.Contains(t, string(out), "cancelled: the customer cancels with 8 lamps left\n")
			assert.Regexp(t, "(?m)^refused: .*sold_out", string(out))

			var placed string
			var lamps int
			require.NoError(t, orders.QueryRow("SELECT GROUP_CONCAT(number) FROM orders").Scan(&placed))
			require.NoError(t, stock.QueryRow("SELECT n FROM stock WHERE item = 'lamp'").Scan(&lamps))
			assert.Equal(t, "committed", placed)
			assert.Equal(t, 9, lamps)
		})
	}
}

// buildDubboExample builds the example in a new module. It returns a directory with one program for each protocol.
func buildDubboExample(t *testing.T) string {
	user := newUserModule(t, taggedCopy(t), moduleCache(t))
	require.NoError(t, os.CopyFS(filepath.Join(user.dir, "shop"), os.DirFS("testdata/dubbo/shop")))
	main := template.Must(template.ParseFiles("testdata/dubbo/main.go.tmpl"))
	for name := range dubboProtocols {
		var text strings.Builder
		require.NoError(t, main.Execute(&text, dubboExample(t, name)))
		user.write(name+"/main.go", text.String())
	}

	// The page installs the adapter for Gin as its example. TestEveryModuleCanBeFetchedFirst installs the program.
	steps := replaceOnce(t, codeBlock(t, "installing.md", "go get "), "client/gin", "client/dubbo")
	for step := range strings.Lines(steps) {
		if strings.HasPrefix(step, "go get ") {
			user.run(strings.Fields(step)[1:]...)
		}
	}
	user.run("mod", "tidy")
	return user.build()
}

// dubboExample returns the parts of testdata/dubbo/main.go.tmpl that come from the manual. The manual sets up only the
// order service, and says that the others are set up in the same way.
func dubboExample(t *testing.T, protocol string) map[string]string {
	imports, setUp, _ := strings.Cut(codeBlock(t, "dubbo.md", "dubbo.NewInstance("), "\n)\n")
	setUp = replaceOnce(t, setUp, `"127.0.0.1:8091"`, `os.Getenv("COORDINATOR")`)
	setUp = replaceOnce(t, setUp, `"127.0.0.1:2181"`, `os.Getenv("REGISTRY")`)
	setUp = replaceOnce(t, setUp, "protocol.WithTriple()", dubboProtocols[protocol])
	instance, _, _ := strings.Cut(setUp, "cli, err :=")
	return map[string]string{
		"Protocol":    protocol,
		"Imports":     imports + "\n)",
		"SetUpOrders": setUp,
		"SetUpStock": strings.NewReplacer(`"orders"`, `"stock"`, "20000", "20001").Replace(instance) +
			"srv, err := ins.NewServer()\nerr = stockpb.RegisterStockServiceHandler(srv, &Stock{db: db})\nerr = srv.Serve()",
		"SetUpCustomer": strings.ReplaceAll(instance, `"orders"`, `"customer"`) +
			"cli, err := ins.NewClient()\norders, err := orderpb.NewOrderService(cli)",
		"Place": codeBlock(t, "dubbo.md", "o.q.Run("),
		"Take":  codeBlock(t, "dubbo.md", "func (s *Stock) Take("),
	}
}

// codeBlock returns the first code block of a page of the manual that contains the text.
func codeBlock(t *testing.T, page, text string) string {
	content, err := os.ReadFile(filepath.Join(treeRoot(t), "docs", page))
	require.NoError(t, err)
	for _, block := range regexp.MustCompile("(?ms)^```\\w+\n(.*?)^```$").FindAllStringSubmatch(string(content), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("no code block of docs/%s contains %q", page, text)
	return ""
}

// replaceOnce replaces a text that must occur exactly once in a code block.
func replaceOnce(t *testing.T, block, old, new string) string {
	require.Equal(t, 1, strings.Count(block, old), "the manual's code block must contain %s once:\n%s", old, block)
	return strings.Replace(block, old, new, 1)
}

// createDatabase creates a database, and runs the statements in it without Qiao.
func createDatabase(t *testing.T, statements ...string) (dsn string, db *sql.DB) {
	dsn = testenv.MariaDB(t)
	db, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	for _, statement := range statements {
		_, err := db.Exec(statement)
		require.NoError(t, err, statement)
	}
	return dsn, db
}

// startService runs the program in a role until the test ends. It returns when the service is listed in the registry.
func startService(t *testing.T, registry, address, program, role, dsn string) {
	dir := t.TempDir()
	service := &child.Process{Name: role, Command: []string{program, role, dsn}, Dir: dir, Address: address, Log: filepath.Join(dir, "log")}
	require.NoError(t, service.Launch())
	t.Cleanup(func() {
		assert.NoError(t, service.Kill())
		if t.Failed() {
			log, _ := os.ReadFile(service.Log)
			t.Logf("log of %s:\n%s", role, log)
		}
	})
	require.NoError(t, service.Await(t.Context()))
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		conn, err := net.Dial("tcp", registry)
		require.NoError(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "dump") // asks ZooKeeper for its ephemeral nodes
		require.NoError(t, err)
		nodes, err := io.ReadAll(conn)
		require.NoError(t, err)
		assert.Contains(t, string(nodes), "/services/"+role+"/")
	}, time.Minute, 50*time.Millisecond)
}
