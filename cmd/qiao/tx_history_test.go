package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/modelcontextprotocol/go-sdk/mcp"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// cancellable is a TCC resource whose rollback succeeds.
type cancellable struct{ uncancellable }

func (cancellable) Rollback(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoRollbacked, nil
}

// rolledBackOrder runs a transaction with the business key order-4711, which rolls back. The service shop begins it,
// and two other services register branches.
func rolledBackOrder(t *testing.T, p *serverProcess) (x string) {
	var services []*client.Client
	for _, name := range []string{"shop", "stock", "payment"} {
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{p.address}, ApplicationID: name})
		require.NoError(t, err)
		defer c.Close(context.Background())
		require.NoError(t, c.RM().RegisterResource(t.Context(), cancellable{}))
		services = append(services, c)
	}
	soldOut := errors.New("sold out")
	opts := tm.Options{Name: "buy", BusinessKey: "order-4711", Timeout: time.Hour}
	require.ErrorIs(t, services[0].TM().Run(t.Context(), opts, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		for _, c := range services[1:] {
			_, err := c.RM().RegisterBranch(ctx, rm.Registration{XID: x, Type: protocol.TypeTCC, ResourceID: "stock"})
			require.NoError(t, err)
		}
		return soldOut
	}), soldOut)
	return x
}

func explainsOrder(t *testing.T, p *serverProcess, x string) {
	h := &operatorFixture{T: t, server: p}
	eventuallyPrints(t, x, "tx", "list", "--key", "order-4711", "--server", p.address)
	eventuallyPrints(t, "shop, stock, payment", "tx", "show", "order-4711", "--server", p.address)
	require.Regexp(t, `Rollbacked \(ended\)\nkey +order-4711\ncause +sold out\nname +buy(?s:.*)\nbegan +20.*\nended +20`, h.run("tx", "show", x))
	require.Contains(t, h.run("tx", "history", "--failed", "--service", "payment", "--cause", "sold", "--since", "1d"), x)
	var f operator.Finished
	require.NoError(t, json.Unmarshal([]byte(h.run("tx", "export")), &f), "exactly one line")
	require.Equal(t, x, f.XID)
}

func TestHistorySurvivesACrashAndDamage(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := startServerProcess(t, dir)
	x := rolledBackOrder(t, p)
	p.kill()
	p = startServerProcess(t, dir)
	explainsOrder(t, p, x)
	found, err := connectAssistant(t, p.address, false).CallTool(t.Context(),
		&mcp.CallToolParams{Name: "search_history", Arguments: map[string]any{"key": "order-4711", "since": "1d"}})
	require.NoError(t, err)
	require.Contains(t, found.Content[0].(*mcp.TextContent).Text, "sold out")

	p.kill()
	require.NoError(t, os.RemoveAll(filepath.Join(dir, "history.db-wal")))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "history.db"), []byte(strings.Repeat("rubbish", 999)), 0o600))
	p = startServerProcess(t, dir)
	explainsOrder(t, p, x) // the history is recovered from the log

	p.kill()
	h := &operatorFixture{T: t, server: startServerProcess(t, dir, "--history-enabled=false")}
	require.Contains(t, h.run("tx", "show", x), "only its outcome")
	require.NotContains(t, h.run("tx", "show", x, "--json"), "0001-")
	require.Contains(t, h.run("tx", "history"), "keeps no history")
}

func TestHistorySurvivesTheLeader(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	leader, others := c.leader()
	x := rolledBackOrder(t, c.running[leader])
	c.running[leader].kill()
	for _, name := range others {
		explainsOrder(t, c.running[name], x)
	}
}

func TestHistoryIsInASharedStore(t *testing.T) {
	t.Parallel()
	inRedis, _ := onRedis(t)
	for _, flags := range [][]string{onDatabase(t), inRedis} {
		flags = append(flags, "--advertise", "127.0.0.1", "--retention", "1ms")
		p := startServerProcess(t, t.TempDir(), flags...)
		x := rolledBackOrder(t, p)
		eventuallyPrints(t, x, "tx", "history", "--server", p.address)
		p.signal(syscall.SIGTERM)
		require.Zero(t, p.exitCode())
		explainsOrder(t, startServerProcess(t, t.TempDir(), flags...), x)
	}
}

func TestAMissingHistoryTableIsOnlyANote(t *testing.T) {
	t.Parallel()
	flags := append(onDatabase(t), "--advertise", "127.0.0.1")
	p := startServerProcess(t, t.TempDir(), append(flags, "--history-enabled=false")...) // creates the other tables
	p.signal(syscall.SIGTERM)
	require.Zero(t, p.exitCode())

	p = startServerProcess(t, t.TempDir(), append(flags, "--store-db-create-tables=false")...)
	rolledBackOrder(t, p)
	eventuallyPrints(t, "create the table qiao_history", "doctor", "--server", p.address)
	require.Regexp(t, `NOTE .*qiao_history`, (&operatorFixture{T: t, server: p}).run("doctor"))
	require.Zero(t, p.figure("qiao_warnings"))
	p.awaitReady()
}

func TestHistoryNamesTimeoutsOperatorsAndRestores(t *testing.T) {
	t.Parallel()
	h := &operatorFixture{T: t, server: startServerProcess(t, t.TempDir())}
	c := h.server.client("db")
	eventuallyPrints(t, "timeout: it was not committed within 1ms", "tx", "show", c.begin(time.Millisecond), "--server", h.server.address)
	undecided := c.begin(time.Hour)
	unwanted := c.begin(time.Hour)
	eventuallyPrints(t, "Begin", "tx", "show", unwanted, "--server", h.server.address)
	h.run("tx", "rollback", unwanted, "--reason", "a duplicate")
	require.Contains(t, h.run("tx", "history"), "rolled back by an operator: a duplicate")

	file := filepath.Join(t.TempDir(), "backup")
	dir := t.TempDir()
	h.run("store", "backup", file)
	_, err := storeCommand(t, "restore", file, dir)
	require.NoError(t, err)
	h.server = startServerProcess(t, dir)
	require.Contains(t, h.run("tx", "resume", undecided, "--reason", "restored"), "Unknown after a restore")
	require.Regexp(t, `status +Unknown after a restore.*\ncause .*its work stands`, h.run("tx", "show", undecided))
}

func TestHistoryPointsToOpenTransactions(t *testing.T) {
	t.Parallel()
	p := startServerProcess(t, t.TempDir())
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{p.address}, ApplicationID: "shop"})
	require.NoError(t, err)
	defer c.Close(context.Background())
	tx, err := c.TM().Begin(t.Context(), tm.Options{Name: "buy", BusinessKey: "order-4711", Timeout: time.Hour})
	require.NoError(t, err)
	hints := func(key string) bool {
		var stdout, stderr strings.Builder
		cmd := newRootCommand()
		cmd.SetArgs([]string{"tx", "history", "--key", key, "--server", p.address})
		cmd.SetOut(&stdout)
		cmd.SetErr(&stderr)
		return cmd.ExecuteContext(t.Context()) == nil && strings.Contains(stderr.String(), tx.XID())
	}
	require.Eventually(t, func() bool { return hints("order-4711") }, serverPatience, 100*time.Millisecond)
	require.False(t, hints("order-4712"))
}
