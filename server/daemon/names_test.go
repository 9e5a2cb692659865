package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/dns/dnsmessage"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/tm"
)

// names is a DNS server whose names appear, change their address and disappear, like the names of Kubernetes pods.
type names struct {
	mu  sync.Mutex
	all map[string]netip.Addr
}

// nameServer is the address of the current test's DNS server, or nil. The resolver itself is never replaced, because
// goroutines of a stopped server may still use it.
var nameServer atomic.Pointer[string]

func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		if own := nameServer.Load(); own != nil {
			network, address = "udp", *own
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	m.Run()
}

// serveNames starts a DNS server, which this process uses until the test ends.
func serveNames(t *testing.T) *names {
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	n := &names{all: make(map[string]netip.Addr)}
	var work sync.WaitGroup
	work.Go(func() {
		question := make([]byte, 1500)
		for {
			size, from, err := server.ReadFrom(question)
			if err != nil {
				return
			}
			if answer := n.answer(question[:size]); answer != nil {
				_, _ = server.WriteTo(answer, from)
			}
		}
	})
	address := server.LocalAddr().String()
	nameServer.Store(&address)
	t.Cleanup(func() {
		nameServer.Store(nil)
		assert.NoError(t, server.Close())
		work.Wait()
	})
	return n
}

func (n *names) set(name, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all[name] = netip.MustParseAddr(address)
}

// answer returns the DNS response to a question, or nil if the message is not a valid question.
func (n *names) answer(question []byte) []byte {
	var m dnsmessage.Message
	if err := m.Unpack(question); err != nil || len(m.Questions) != 1 {
		return nil
	}
	asked := m.Questions[0]
	n.mu.Lock()
	address, known := n.all[strings.TrimSuffix(asked.Name.String(), ".")]
	n.mu.Unlock()
	m.Header = dnsmessage.Header{ID: m.ID, Response: true, Authoritative: true, RecursionDesired: m.RecursionDesired, RecursionAvailable: true}
	m.Additionals = nil
	switch {
	case !known:
		m.RCode = dnsmessage.RCodeNameError
	case asked.Type == dnsmessage.TypeA:
		m.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: asked.Name, Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET},
			Body:   &dnsmessage.AResource{A: address.As4()},
		}}
	}
	packed, err := m.Pack()
	if err != nil {
		return nil
	}
	return packed
}

// pod is a server in this process that other nodes reach by its host name.
type pod struct {
	t          *testing.T
	cfg        config.Config
	host, port string
	stop       context.CancelFunc
	ended      chan error
}

// start runs the server on an IP address. The pod's host name does not resolve to that address yet.
func (p *pod) start(ip string) {
	ctx, stop := context.WithCancel(p.t.Context())
	p.cfg.Listen = net.JoinHostPort(ip, p.port)
	p.stop = stop
	p.ended = make(chan error, 1)
	go func() { p.ended <- Run(ctx, p.cfg, slog.New(slog.DiscardHandler), Parts{OpenStore: OpenEmbedded}) }()
}

func (p *pod) end() {
	p.stop()
	require.NoError(p.t, <-p.ended)
}

// awaitReady polls the server by its IP address until it is ready, as a readiness probe does.
func (p *pod) awaitReady() {
	p.t.Helper()
	awaitServer(p.t, p.cfg.Cluster.Node, p.ended, func() bool { return p.ready() == "ok" })
}

func (p *pod) ready() string {
	answer, err := http.Get("http://" + p.cfg.Listen + "/ready")
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body)
	return strings.Trim(string(text), `"`)
}

// The nodes of a cluster have host names of nearly the maximum length. The names appear one after another while the
// nodes run. One name later resolves to another address, as when a pod is replaced.
func TestNodesAreKnownByLongNamesThatAppearAndMove(t *testing.T) {
	testenv.NeedLoopback(t, "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.12", "127.0.0.13")
	names := serveNames(t)
	domain := strings.Repeat("."+strings.Repeat("d", 60), 4)
	pods := make(map[string]*pod)
	var list []string
	for _, name := range []string{"a", "b", "c"} {
		_, port, err := net.SplitHostPort(testenv.FreeAddress(t))
		require.NoError(t, err)
		p := &pod{t: t, host: "qiao-" + name + domain, port: port}
		require.Len(t, p.host, 250)
		list = append(list, fmt.Sprintf("%s=%s:%s", name, p.host, port))
		pods[name] = p
	}
	for name, p := range pods {
		p.cfg = config.Default()
		p.cfg.Data = filepath.Join(t.TempDir(), name)
		p.cfg.DiskReserveMiB = 0
		p.cfg.Cluster.Nodes = strings.Join(list, ",")
		p.cfg.Cluster.Node = name
		p.cfg.Cluster.ElectionTimeout = time.Second
	}
	for i, name := range []string{"c", "a", "b"} {
		ip := fmt.Sprintf("127.0.0.%d", 2+i)
		pods[name].start(ip)
		awaitServer(t, name, pods[name].ended, func() bool { return strings.Contains(pods[name].ready(), "no leader") })
		names.set(pods[name].host, ip)
	}
	for _, p := range pods {
		p.awaitReady()
	}
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{net.JoinHostPort(pods["b"].host, pods["b"].port)}, ApplicationID: "shop"})
	require.NoError(t, err)
	transact := func() {
		t.Helper()
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
			address, _, err := xid.Parse(xid.FromContext(ctx))
			require.Contains(t, address, "qiao-")
			return err
		}))
	}
	transact()

	for i, name := range []string{"a", "c"} {
		pods[name].end()
		ip := fmt.Sprintf("127.0.0.%d", 12+i)
		pods[name].start(ip)
		names.set(pods[name].host, ip)
		pods[name].awaitReady()
		transact()
	}
	require.NoError(t, c.Close(t.Context()))
	for _, p := range pods {
		p.end()
	}
}

// leader returns the name of the leader, as this node reports it.
func (p *pod) leader() string {
	answer, err := http.Get("http://" + p.cfg.Listen + "/cluster")
	require.NoError(p.t, err)
	defer answer.Body.Close()
	var is Standing
	require.NoError(p.t, json.NewDecoder(answer.Body).Decode(&is))
	return is.Leader
}

// One node is listed by its host name in its own configuration, and by its IP address in the configuration of the other
// nodes. They must still forward requests to it when it leads.
func TestANodeThatOthersKnowByAnotherAddress(t *testing.T) {
	serveNames(t).set("qiao-c", "127.0.0.1")
	pods := map[string]*pod{}
	list := ""
	for _, name := range []string{"a", "b", "c"} {
		_, port, err := net.SplitHostPort(testenv.FreeAddress(t))
		require.NoError(t, err)
		pods[name] = &pod{t: t, host: "127.0.0.1", port: port}
		list += fmt.Sprintf(",%s=%s:%s", name, pods[name].host, port)
	}
	for name, p := range pods {
		p.cfg = config.Default()
		p.cfg.Data = filepath.Join(t.TempDir(), name)
		p.cfg.DiskReserveMiB = 0
		p.cfg.Cluster.Nodes = list[1:]
		p.cfg.Cluster.Node = name
		p.cfg.Cluster.ElectionTimeout = time.Second
		if name == "c" {
			p.cfg.Cluster.Nodes = strings.Replace(list[1:], "c="+p.host, "c=qiao-c", 1)
		}
		p.start(p.host)
	}
	for _, p := range pods {
		p.awaitReady()
	}
	for leader := pods["c"].leader(); leader != "c"; leader = pods["c"].leader() { // restart each leader until c leads
		if leader == "" { // an election is under way
			pods["c"].awaitReady()
			continue
		}
		pods[leader].end()
		pods[leader].start(pods[leader].host)
		pods[leader].awaitReady()
	}
	for _, name := range []string{"a", "b"} {
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{pods[name].cfg.Listen}, ApplicationID: "shop"})
		require.NoError(t, err)
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{Name: "order"}, func(context.Context) error { return nil }))
		require.NoError(t, c.Close(t.Context()))
	}
	for _, p := range pods {
		p.end()
	}
}
