package xds

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpoint "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/v3"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// fakeControlPlane is an xDS control plane, built on go-control-plane's server. The test supplies the endpoints that
// Istio's control plane would learn from Kubernetes.
type fakeControlPlane struct {
	t         *testing.T
	address   string
	bootstrap string // bootstrap is the path of a bootstrap file that points to this control plane.
	options   []grpc.ServerOption
	frozen    atomic.Bool // While frozen is true, the server sends nothing.

	mu      sync.Mutex
	server  *grpc.Server
	cache   *cache.LinearCache
	nodes   map[string]map[string]int // nodes counts the active announcements, by cluster and then by node.
	down    chan struct{}             // Kill closes down.
	clients []*Registry
}

// planesByAddress holds the control planes that the tests have created.
var planesByAddress sync.Map

func startPlane(t *testing.T, options ...grpc.ServerOption) *fakeControlPlane {
	p := newPlane(t, options...)
	p.Restart()
	return p
}

// newPlane returns a control plane that has not been started yet.
func newPlane(t *testing.T, options ...grpc.ServerOption) *fakeControlPlane {
	p := &fakeControlPlane{t: t, address: testenv.FreeAddress(t), options: options}
	p.bootstrap = writeBootstrap(t, fmt.Sprintf(`{"server_uri": %q, "channel_creds": [{"type": "insecure"}]}`, p.address))
	planesByAddress.Store(p.address, p)
	t.Cleanup(p.Kill)
	return p
}

// writeBootstrap writes a bootstrap file whose xds_servers list has the given JSON elements, and returns its path.
func writeBootstrap(t *testing.T, servers string) string {
	path := filepath.Join(t.TempDir(), "bootstrap.json")
	text := `{"xds_servers": [` + servers + `], "node": {"id": "sidecar~10.0.0.9~order.shop~shop.svc.cluster.local", "metadata": {"GENERATOR": "grpc"}}}`
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (p *fakeControlPlane) Address() string { return p.address }
func (p *fakeControlPlane) Forget()         {} // Kill has already discarded all data.
func (p *fakeControlPlane) Freeze()         { p.frozen.Store(true) }
func (p *fakeControlPlane) Thaw()           { p.frozen.Store(false) }

func (p *fakeControlPlane) Restart() {
	p.serve(func(s *grpc.Server) {
		p.cache = cache.NewLinearCache(endpointsTypeURL)
		p.nodes = map[string]map[string]int{}
		discovery.RegisterAggregatedDiscoveryServiceServer(s, server.NewServer(context.Background(), p.cache, nil))
	})
}

// serve runs a gRPC server until Kill. The register callback adds the server's services.
func (p *fakeControlPlane) serve(register func(*grpc.Server)) {
	listener, err := net.Listen("tcp", p.address)
	require.NoError(p.t, err)
	p.mu.Lock()
	defer p.mu.Unlock()
	s := grpc.NewServer(p.options...)
	register(s)
	p.server = s
	p.down = make(chan struct{})
	go func() { _ = s.Serve(freezableListener{listener, &p.frozen}) }()
}

// Kill stops the server, and waits until all clients have noticed that their connections are closed.
func (p *fakeControlPlane) Kill() {
	p.mu.Lock()
	if p.server == nil {
		p.mu.Unlock()
		return
	}
	p.server.Stop()
	p.server = nil
	close(p.down)
	clients := slices.Clone(p.clients)
	p.mu.Unlock()
	for _, r := range clients {
		require.Eventually(p.t, func() bool { _, err := r.Resolve(context.Background()); return err != nil }, time.Minute, time.Millisecond)
	}
}

// open returns a Registry that uses this control plane.
func (p *fakeControlPlane) open(cfg Config) (*Registry, error) {
	cfg.Bootstrap = p.bootstrap
	r, err := New(cfg)
	if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.clients = append(p.clients, r)
	}
	return r, err
}

// setEndpoints replaces the endpoints of a cluster.
func (p *fakeControlPlane) setEndpoints(cluster string, places ...*endpoint.LocalityLbEndpoints) {
	require.NoError(p.t, p.cache.UpdateResource(cluster, &endpoint.ClusterLoadAssignment{ClusterName: cluster, Endpoints: places}))
}

// addAnnouncements adds n, which may be negative, to the node's number of announcements. It then publishes all nodes
// that still have an announcement as the cluster's endpoints.
func (p *fakeControlPlane) addAnnouncements(cluster, node string, n int) {
	if p.nodes[cluster] == nil {
		p.nodes[cluster] = map[string]int{}
	}
	p.nodes[cluster][node] += n
	maps.DeleteFunc(p.nodes[cluster], func(_ string, n int) bool { return n == 0 })
	place := &endpoint.LocalityLbEndpoints{}
	for node := range p.nodes[cluster] {
		place.LbEndpoints = append(place.LbEndpoints, lbEndpoint(node, core.HealthStatus_HEALTHY))
	}
	p.setEndpoints(cluster, place)
}

// keepListed keeps a node among the cluster's endpoints until ctx ends or the control plane is killed.
func (p *fakeControlPlane) keepListed(ctx context.Context, cluster, node string, listed func()) error {
	p.mu.Lock()
	if p.server == nil {
		defer p.mu.Unlock()
		return fmt.Errorf("the control plane at %s is away", p.address)
	}
	p.addAnnouncements(cluster, node, 1)
	down := p.down
	p.mu.Unlock()
	listed()
	select {
	case <-down:
		return fmt.Errorf("the control plane at %s was killed", p.address)
	case <-ctx.Done():
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.down == down {
			p.addAnnouncements(cluster, node, -1)
		}
		return nil
	}
}

// lbEndpoint returns an xDS endpoint for the address node, with the given health status.
func lbEndpoint(node string, health core.HealthStatus) *endpoint.LbEndpoint {
	host, port, _ := net.SplitHostPort(node)
	number, _ := strconv.ParseUint(port, 10, 16)
	address := &core.SocketAddress{Address: host, PortSpecifier: &core.SocketAddress_PortValue{PortValue: uint32(number)}}
	return &endpoint.LbEndpoint{HealthStatus: health, HostIdentifier: &endpoint.LbEndpoint_Endpoint{Endpoint: &endpoint.Endpoint{
		Address: &core.Address{Address: &core.Address_SocketAddress{SocketAddress: address}},
	}}}
}

// announcingRegistry adds Announce to a Registry, for the conformance suite. Announce plays the role of Kubernetes,
// which lists a coordinator as long as it is ready.
type announcingRegistry struct {
	*Registry
	plane *fakeControlPlane
}

func (m announcingRegistry) Announce(ctx context.Context, address string, state func(error)) error {
	if err := naming.Check(address); err != nil {
		return err
	}
	naming.Keep(ctx, state, func(ctx context.Context, listed func()) error {
		return m.plane.keepListed(ctx, m.cluster, address, listed)
	})
	return nil
}

// freezableListener accepts connections that discard all writes while the server is frozen.
type freezableListener struct {
	net.Listener
	frozen *atomic.Bool
}

func (q freezableListener) Accept() (net.Conn, error) {
	conn, err := q.Listener.Accept()
	return freezableConn{conn, q.frozen}, err
}

type freezableConn struct {
	net.Conn
	frozen *atomic.Bool
}

func (q freezableConn) Write(text []byte) (int, error) {
	if q.frozen.Load() {
		return len(text), nil
	}
	return q.Conn.Write(text)
}
