package client_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/tm"
)

func awaitLog(t *testing.T, log *syncbuf.Buffer, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(log.String(), text) }, eventTimeout, time.Millisecond, "%s", text)
}

// document is a configuration centre that is backed by a file, which the test writes.
type document struct {
	t *testing.T
	*file.Centre
	path string
}

func newDocument(t *testing.T, settings ...string) document {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	path := filepath.Join(t.TempDir(), "seata.properties")
	d := document{t, file.NewCentre(path), path}
	d.write(settings...)
	return d
}

func (d document) write(settings ...string) {
	d.t.Helper()
	require.NoError(d.t, naming.ReplaceFile(d.path, []byte(strings.Join(settings, "\n"))))
}

// awaitBegin runs transactions until the node receives a begin request with the given timeout.
func awaitBegin(t *testing.T, c *client.Client, tc *fakeTC, timeout time.Duration) {
	t.Helper()
	require.Eventually(t, func() bool {
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
		begun := requests[*protocol.GlobalBegin](tc)
		return len(begun) > 0 && begun[len(begun)-1].Message.(*protocol.GlobalBegin).TimeoutMillis == int32(timeout.Milliseconds())
	}, eventTimeout, 5*time.Millisecond)
}

func TestOpenIsRepeatedWithTheSettingsOfACentre(t *testing.T) {
	tc := reserveTC(t)
	d := newDocument(t, "service.east.grouplist="+tc.address, "service.vgroupMapping.default_tx_group=east")
	cfg, err := client.FromCentre(t.Context(), d, client.Config{ApplicationID: "order-service", Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err = client.Open(ctx, client.Through(cfg, dial))
	require.ErrorIs(t, err, tm.ErrUnavailable)
	tc.start()
	require.NoError(t, open(t, cfg).TM().Run(t.Context(), tm.Options{}, nothing))
}

func TestAClientFollowsAConfigurationCentre(t *testing.T) {
	east, west := startTC(t), startTC(t)
	nodes := []string{"service.east.grouplist=" + east.address, "service.west.grouplist=" + west.address}
	d := newDocument(t, append(nodes, "service.vgroupMapping.default_tx_group=east", "transport.rpcTmRequestTimeout=20000", "transport.rpcRmRequestTimeout=9000",
		"client.tm.defaultGlobalTransactionTimeout=7000", "transport.compressor=gzip", "store.db.password=secret")...)
	var log syncbuf.Buffer
	cfg, err := client.FromCentre(t.Context(), d, client.Config{ApplicationID: "order-service", RMTimeout: time.Second, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err)
	assert.Equal(t, 20*time.Second, cfg.TMTimeout)
	assert.Equal(t, time.Second, cfg.RMTimeout, "the program has set it")
	assert.Equal(t, "gzip", cfg.Compressor)
	c := open(t, cfg)
	awaitBegin(t, c, east, 7*time.Second)

	d.write(append(nodes, "service.vgroupMapping.default_tx_group=west", "client.tm.defaultGlobalTransactionTimeout=8000", "transport.compressor=zip")...)
	awaitBegin(t, c, west, 8*time.Second)
	awaitLog(t, &log, "group=default_tx_group old=east new=west")
	awaitLog(t, &log, "key=client.tm.defaultGlobalTransactionTimeout old=7s new=8s")
	awaitLog(t, &log, `the next start of this program uses it" key=transport.compressor old=gzip new=zip`)

	// If one setting is invalid, the client applies none of the new settings.
	d.write(append(nodes, "service.vgroupMapping.default_tx_group=east", "client.tm.defaultGlobalTransactionTimeout=soon")...)
	awaitLog(t, &log, "stay in force")
	awaitLog(t, &log, "no number of milliseconds")
	east.forget()
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	assert.Empty(t, requests[*protocol.GlobalBegin](east))

	// The same holds for an invalid node address, and for a cluster without nodes.
	d.write("service.vgroupMapping.default_tx_group=west", "service.west.grouplist=nonsense", "client.tm.defaultGlobalTransactionTimeout=9000")
	awaitLog(t, &log, "want host:port;host:port")
	d.write(append(nodes, "service.vgroupMapping.default_tx_group=north", "client.tm.defaultGlobalTransactionTimeout=9000")...)
	awaitLog(t, &log, "service.north.grouplist is missing")
	awaitBegin(t, c, west, 8*time.Second)

	// The cache holds the last valid settings, except for keys that clients do not use.
	require.NoError(t, os.Remove(d.path))
	again, err := client.FromCentre(t.Context(), d, client.Config{ApplicationID: "order-service", Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	assert.Equal(t, "zip", again.Compressor)
	awaitBegin(t, open(t, again), west, 8*time.Second)
	_, err = client.FromCentre(t.Context(), d, client.Config{ApplicationID: "another"})
	require.ErrorContains(t, err, d.path)
	memories, err := filepath.Glob(filepath.Join(os.Getenv("XDG_CACHE_HOME"), "qiao", "*"))
	require.NoError(t, err)
	require.Len(t, memories, 1)
	info, err := os.Stat(memories[0])
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o600), info.Mode().Perm())
	text, err := os.ReadFile(memories[0])
	require.NoError(t, err)
	assert.NotContains(t, string(text), "secret")
}

// clusters is a registry with several clusters. It tracks which clusters are in use.
type clusters struct {
	mu    sync.Mutex
	nodes map[string]string
	inUse []string
}

type oneCluster struct {
	of   *clusters
	name string
}

func (c *clusters) Resolve(context.Context) ([]string, error) { return nil, errRegistry }
func (c *clusters) OfCluster(name string) (naming.Resolver, error) {
	if strings.Contains(name, " ") {
		return nil, errRegistry
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inUse = append(c.inUse, name)
	return oneCluster{c, name}, nil
}

func (c *clusters) used() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.inUse)
}

func (o oneCluster) Resolve(context.Context) ([]string, error) {
	return []string{o.of.nodes[o.name]}, nil
}

func (o oneCluster) Close() error {
	o.of.mu.Lock()
	defer o.of.mu.Unlock()
	o.of.inUse = slices.DeleteFunc(o.of.inUse, func(name string) bool { return name == o.name })
	return nil
}

func TestTheCentreMapsTheGroupToAClusterOfTheRegistry(t *testing.T) {
	east, west := startTC(t), startTC(t)
	registry := &clusters{nodes: map[string]string{"east": east.address, "west": west.address}}
	d := newDocument(t, "service.vgroupMapping.shop=east")
	var log syncbuf.Buffer
	cfg, err := client.FromCentre(t.Context(), d, client.Config{
		ApplicationID: "order-service", Group: "shop", Resolver: registry, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	require.NoError(t, err)
	c := open(t, cfg)
	awaitBegin(t, c, east, tm.DefaultTimeout)
	d.write("service.vgroupMapping.shop=west")
	awaitBegin(t, c, west, tm.DefaultTimeout)
	assert.Equal(t, []string{"west"}, registry.used())

	// If the cluster's name is invalid, the client applies none of the new settings.
	d.write("service.vgroupMapping.shop=the east", "client.tm.defaultGlobalTransactionTimeout=9000")
	awaitLog(t, &log, "stay in force")
	awaitBegin(t, c, west, tm.DefaultTimeout)
	assert.Equal(t, []string{"west"}, registry.used())
	require.NoError(t, c.Close(t.Context()))
	_, err = cfg.Resolver.Resolve(t.Context()) // like a lookup that races with Close
	require.ErrorIs(t, err, client.ErrClosed)
	assert.Empty(t, registry.used())
}

// Every key that centre.Keys describes as a client setting must have an effect on the client.
func TestKeysForClients(t *testing.T) {
	for _, key := range centre.Keys() {
		if key.Client == "" || strings.HasPrefix(key.Name, "service.") {
			continue
		}
		d := newDocument(t, key.Name+"=12345x")
		_, err := client.FromCentre(t.Context(), d, client.Config{ApplicationID: "order-service"})
		assert.ErrorContains(t, err, "12345x", "%s has no effect", key.Name)
	}
}
