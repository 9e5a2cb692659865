//go:build linux

package pixiu_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// patience is the timeout that ends a hanging test.
const patience = 2 * time.Minute

// stock is a running sample service that has a separate database.
type stock struct {
	t       *testing.T
	process *child.Process
	plain   *sql.DB
}

// startStock runs the service from samples/dubbo/gateway, with an initial stock of ten for each item.
func startStock(t *testing.T, program, coordinator string, arguments ...string) *stock {
	t.Helper()
	dsn := testenv.MariaDB(t)
	address := testenv.FreeAddress(t)
	s := &stock{t: t}
	var err error
	s.plain, err = sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.plain.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), s.plain, datasource.MySQL))
	for _, statement := range []string{
		"CREATE TABLE stock (item VARCHAR(20) PRIMARY KEY, n INT NOT NULL)",
		"INSERT INTO stock VALUES ('hat', 10), ('broken', 10), ('slow', 10)",
	} {
		_, err := s.plain.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	s.process = start(t, address, append([]string{program, "-listen", address, "-coordinator", coordinator, "-dsn", dsn}, arguments...)...)
	return s
}

// start runs a program until the test ends.
func start(t *testing.T, address string, command ...string) *child.Process {
	t.Helper()
	dir := t.TempDir()
	p := &child.Process{Name: filepath.Base(command[0]), Command: command, Dir: dir, Address: address, Log: filepath.Join(dir, "log")}
	t.Cleanup(func() {
		_ = p.Kill() // Kill fails only if the process has already exited.
		if t.Failed() {
			text, _ := os.ReadFile(p.Log)
			t.Logf("%s:\n%s", p.Name, text[max(0, len(text)-6000):])
		}
	})
	require.NoError(t, p.Start(t.Context()))
	return p
}

func (s *stock) number(query string) (n int) {
	s.t.Helper()
	require.NoError(s.t, s.plain.QueryRowContext(s.t.Context(), query).Scan(&n), query)
	return n
}

func (s *stock) left(item string) int {
	s.t.Helper()
	return s.number("SELECT n FROM stock WHERE item = '" + item + "'")
}

// has waits until the item's stock is n and no undo record is left, so that no rollback can change the stock.
func (s *stock) has(item string, n int) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(c *assert.CollectT) {
		assert.Equal(c, n, s.left(item), item)
		assert.Zero(c, s.number("SELECT COUNT(*) FROM undo_log"), "undo records")
	}, patience, 10*time.Millisecond)
}

// works waits until the service has reduced its stock in a global transaction that is still open.
func (s *stock) works() {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return s.number("SELECT COUNT(*) FROM undo_log") == 1 }, patience, 10*time.Millisecond)
}

// calls returns the number of requests that the service has received for an item.
func (s *stock) calls(item string) int {
	s.t.Helper()
	text, err := os.ReadFile(s.process.Log)
	require.NoError(s.t, err)
	return strings.Count(string(text), "take "+item+"\n")
}

// build compiles a program from this repository, and returns the path of the executable.
func build(t *testing.T, module, pkg string) (program string) {
	t.Helper()
	program = filepath.Join(t.TempDir(), "program")
	out, err := exec.Command("go", "-C", module, "build", "-o", program, pkg).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}

// page returns the Pixiu configurations from docs/gateways.md, in the order in which they appear.
func page(t *testing.T) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/gateways.md")
	require.NoError(t, err)
	_, pixiu, _ := strings.Cut(string(text), "\n## Pixiu\n")
	for _, found := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(pixiu, -1) {
		blocks = append(blocks, found[1])
	}
	require.Len(t, blocks, 3)
	return blocks
}

// socket replaces the address host:port in a Pixiu configuration with the address in by.
func socket(t *testing.T, text, host, port, by string) string {
	t.Helper()
	newHost, newPort, err := net.SplitHostPort(by)
	require.NoError(t, err)
	old := fmt.Sprintf("{address: %s, port: %s}", host, port)
	require.Contains(t, text, old)
	return strings.ReplaceAll(text, old, fmt.Sprintf("{address: %s, port: %s}", newHost, newPort))
}

// startGateway runs Pixiu with a configuration.
func startGateway(t *testing.T, program, coordinator, address, conf, api string) *child.Process {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "conf.yaml"), []byte(conf), 0o600))
	apiFile := filepath.Join(dir, "api.yaml")
	require.NoError(t, os.WriteFile(apiFile, []byte(api), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "conf.yaml"), []byte(strings.ReplaceAll(conf, "path: api.yaml", "path: "+apiFile)), 0o600))
	return start(t, address, "env", "COORDINATORS="+coordinator, program, "gateway", "start", "--config", filepath.Join(dir, "conf.yaml"))
}

// post sends a POST request with the content type kind, and returns the response's status and body. If the connection
// fails, it returns the status 0 and the error's text.
func post(ctx context.Context, t *testing.T, url, kind, body string) (status int, text string) {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	require.NoError(t, err)
	r.Header.Set("Content-Type", kind)
	c := http.Client{Transport: &qiaohttp.Transport{Base: &http.Transport{DisableKeepAlives: true}}}
	answer, err := c.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer answer.Body.Close()
	all, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer.StatusCode, string(all)
}

const (
	form = "application/x-www-form-urlencoded"
	json = "application/json"
)

// chain holds two services behind one gateway. The first service receives HTTP requests, and calls the second service
// over Triple, again through the gateway.
type chain struct {
	*testing.T
	coordinator   string
	gateway       *child.Process
	first, second *stock
}

// order asks the first service for an item.
func (c *chain) order(ctx context.Context, item string) (status int) {
	status, text := post(ctx, c.T, "http://"+c.gateway.Address+"/order", form, "item="+item)
	c.Logf("%s: %d %s", item, status, text)
	return status
}

// have waits until the item's stock is n in both services.
func (c *chain) have(item string, n int) {
	c.Helper()
	c.first.has(item, n)
	c.second.has(item, n)
}

// whileItWorks kills a process while the second service is handling a request, and returns the status that the caller
// gets.
func (c *chain) whileItWorks(p *child.Process) (status int) {
	c.Helper()
	answered := make(chan int, 1)
	go func() { answered <- c.order(context.Background(), "slow") }()
	c.second.works()
	require.NoError(c, p.Kill())
	return <-answered
}

// Either both services keep their changes or neither does, even if a process dies during the request.
func TestHTTPAndTriple(t *testing.T) {
	c := &chain{T: t, coordinator: servertest.Start(t)}
	gateway := build(t, ".", "./gateway")
	service := build(t, "../../samples/dubbo", "./gateway")
	address := testenv.FreeAddress(t)
	c.second = startStock(t, service, c.coordinator, "-name", "stock", "-rpc", "triple")
	c.first = startStock(t, service, c.coordinator, "-name", "order", "-rpc", "http", "-next", "http://"+address+"/sample.Stock/Take")
	conf := socket(t, page(t)[0], "0.0.0.0", "8888", address)
	conf = socket(t, conf, "order", "8080", c.first.process.Address)
	conf = socket(t, conf, "stock", "20000", c.second.process.Address)
	c.gateway = startGateway(t, gateway, c.coordinator, address, conf, "")

	require.Equal(t, 200, c.order(t.Context(), "hat"))
	c.have("hat", 9)
	require.Equal(t, 500, c.order(t.Context(), "broken"))
	c.have("broken", 10)
	require.Equal(t, 1, c.second.calls("broken"))
	require.GreaterOrEqual(t, c.order(t.Context(), "slow"), 500, "Pixiu's time-out ends the call")
	c.have("slow", 10)

	require.GreaterOrEqual(t, c.whileItWorks(c.second.process), 500)
	require.Equal(t, 9, c.second.left("slow"))
	require.NoError(t, c.second.process.Start(t.Context())) // The restarted service rolls its branch back.
	c.have("slow", 10)

	require.Zero(t, c.whileItWorks(c.gateway))
	c.have("slow", 10) // The gateway has died without deciding, so the transaction rolls back at its timeout.
	require.NoError(t, c.gateway.Start(t.Context()))
	require.Equal(t, 200, c.order(t.Context(), "hat"))
	c.have("hat", 8)
	c.joins()
}

// joins sends requests in a transaction that the caller has begun. It checks that a service joins this transaction only
// on a route that forwards it.
func (c *chain) joins() {
	caller, err := client.Open(c.Context(), client.Config{Addresses: []string{c.coordinator}, ApplicationID: "caller"})
	require.NoError(c, err)
	defer func() { require.NoError(c, caller.Close(context.Background())) }()
	stop := errors.New("stop")
	require.ErrorIs(c, caller.TM().Run(c.Context(), tm.Options{}, func(ctx context.Context) error {
		assert.Equal(c, 200, c.order(ctx, "hat"))
		status, text := post(ctx, c.T, "http://"+c.gateway.Address+"/sample.Stock/Take", json, `"hat"`)
		assert.Equal(c, 200, status, text)
		assert.Equal(c, 6, c.second.left("hat"))
		return stop
	}), stop)
	c.have("hat", 7)
}

// These environment variables pass the programs' paths to a test that runs in a separate namespace.
const (
	gatewayVariable = "QIAO_TEST_GATEWAY"
	serviceVariable = "QIAO_TEST_BEHIND_GATEWAY"
)

// Pixiu's Dubbo client must send the transaction as attachments, and must not retry a call.
func TestDubbo(t *testing.T) {
	if !testenv.InNamespace() { // A namespace is needed because the Dubbo client also listens, on every interface.
		testenv.RunInNamespace(t, gatewayVariable+"="+build(t, ".", "./gateway"), serviceVariable+"="+build(t, "../../samples/dubbo", "./gateway"))
		return
	}
	coordinator := servertest.Start(t)
	gateway := os.Getenv(gatewayVariable)
	service := os.Getenv(serviceVariable)
	registry := testenv.ZooKeeper(t)
	s := startStock(t, service, coordinator, "-name", "stock", "-rpc", "dubbo", "-zookeeper", registry.Addr())
	address := testenv.FreeAddress(t)
	conf := socket(t, page(t)[1], "0.0.0.0", "8889", address)
	conf = strings.ReplaceAll(conf, "zookeeper:2181", registry.Addr())
	startGateway(t, gateway, coordinator, address, conf, page(t)[2])
	url := "http://" + address + "/stock"

	var status int
	var text string
	require.Eventually(t, func() bool { // The service listens before it has registered with ZooKeeper.
		status, text = post(t.Context(), t, url, json, `{"item": "hat"}`)
		return !strings.Contains(text, "No provider available")
	}, patience, 50*time.Millisecond)
	require.Equal(t, 200, status, text)
	s.has("hat", 9)

	status, text = post(t.Context(), t, url, json, `{"item": "broken"}`)
	require.Equal(t, 500, status, text)
	s.has("broken", 10)
	require.Equal(t, 1, s.calls("broken"))

	status, text = post(t.Context(), t, url, json, `{"item": "slow"}`)
	require.GreaterOrEqual(t, status, 500, text)
	s.has("slow", 10)
	require.Equal(t, 1, s.calls("slow"))
}
