package xds

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpoint "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const cluster, one, two = "outbound|8091||qiao.seata.svc.cluster.local", "10.0.0.1:8091", "10.0.0.2:8091"

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

func TestConformance(t *testing.T) {
	const kubernetes = "Kubernetes lists the coordinators, not a registry of ours"
	namingtest.System{
		Start: func(t *testing.T) namingtest.Server { return startPlane(t) },
		Open: func(address, cluster string, log *slog.Logger) (namingtest.Registry, error) {
			p, _ := planesByAddress.Load(address)
			r, err := p.(*fakeControlPlane).open(Config{Cluster: cluster, Logger: log})
			return announcingRegistry{r, p.(*fakeControlPlane)}, err
		},
		Unfit: map[string]string{
			"a node dies": kubernetes, "a node hangs": kubernetes, "two nodes with one address": kubernetes, "an entry is removed": kubernetes,
			"the registry does not answer": "a client notices it after a while, see TestAControlPlaneThatHangs",
		},
	}.Run(t)
}

func open(t *testing.T, cfg Config) *Registry {
	t.Helper()
	r, err := New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, r.Close()) })
	return r
}

func TestWhichEndpointsAreUsed(t *testing.T) {
	t.Parallel()
	p := startPlane(t)
	var log bytes.Buffer
	r := open(t, Config{Cluster: cluster, Bootstrap: p.bootstrap, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	pipe := &core.Address{Address: &core.Address_Pipe{Pipe: &core.Pipe{Path: "/run/qiao"}}}
	p.setEndpoints(cluster,
		&endpoint.LocalityLbEndpoints{LbEndpoints: []*endpoint.LbEndpoint{
			lbEndpoint(two, core.HealthStatus_UNKNOWN), lbEndpoint("10.0.0.3:8091", core.HealthStatus_UNHEALTHY), lbEndpoint("10.0.0.4:8091", core.HealthStatus_DRAINING),
			{HostIdentifier: &endpoint.LbEndpoint_Endpoint{Endpoint: &endpoint.Endpoint{Address: pipe}}},
		}},
		&endpoint.LocalityLbEndpoints{Priority: 1, LbEndpoints: []*endpoint.LbEndpoint{lbEndpoint(one, core.HealthStatus_HEALTHY), lbEndpoint("[2001:db8::7]:8091", core.HealthStatus_HEALTHY)}})
	namingtest.AwaitFound(t, r, one, two, "[2001:db8::7]:8091")

	// A response that no longer names the cluster says nothing about its endpoints, so it must be ignored.
	changes := namingtest.Watch(t, r)
	<-changes
	require.NoError(t, p.cache.DeleteResource(cluster))
	p.setEndpoints(cluster, &endpoint.LocalityLbEndpoints{LbEndpoints: []*endpoint.LbEndpoint{lbEndpoint(one, core.HealthStatus_HEALTHY)}})
	<-changes
	assert.Equal(t, []string{one}, namingtest.Found(t, r))
	assert.Contains(t, log.String(), "/run/qiao")
}

func TestAControlPlaneThatHangs(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	p := startPlane(t)
	p.setEndpoints(cluster, &endpoint.LocalityLbEndpoints{LbEndpoints: []*endpoint.LbEndpoint{lbEndpoint(one, core.HealthStatus_HEALTHY)}})
	r := open(t, Config{Cluster: cluster, Bootstrap: p.bootstrap})
	r.keepaliveParams.Time, r.keepaliveParams.Timeout = 10*time.Second, 100*time.Millisecond // gRPC's minimum ping interval is 10 s.
	namingtest.AwaitFound(t, r, one)
	leaving := open(t, Config{Cluster: cluster, Bootstrap: p.bootstrap})
	namingtest.AwaitFound(t, leaving, one)
	p.Freeze()
	require.NoError(t, leaving.Close(), "it needs no answer")
	require.Eventually(t, func() bool { _, err := r.Resolve(t.Context()); return err != nil }, time.Minute, 10*time.Millisecond)
	_, err := r.Resolve(t.Context())
	require.ErrorContains(t, err, p.address)
	p.Thaw()
	namingtest.AwaitFound(t, r, one)
}

// A bootstrap file may name several control planes, which are tried in order. Here the second control plane requires
// TLS and a token, as Istio's does on port 15012.
func TestTheNextControlPlaneWithTLSAndToken(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	a.Issue("istiod")
	secure, err := credentials.NewServerTLSFromFile(a.Path("istiod.crt"), a.Path("istiod.key"))
	require.NoError(t, err)
	part := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	token := part(`{"alg":"none"}`) + "." + part(fmt.Sprintf(`{"exp":%d}`, time.Now().Add(time.Hour).Unix())) + "." + part("signature")
	p := startPlane(t, grpc.Creds(secure), grpc.StreamInterceptor(func(server any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if got := metadata.ValueFromIncomingContext(s.Context(), "authorization"); len(got) != 1 || got[0] != "Bearer "+token {
			return status.Errorf(codes.Unauthenticated, "the token is %q", got)
		}
		return handle(server, s)
	}))
	p.setEndpoints(cluster, &endpoint.LocalityLbEndpoints{LbEndpoints: []*endpoint.LbEndpoint{lbEndpoint(one, core.HealthStatus_HEALTHY)}})
	file := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(file, []byte(token), 0o600))
	away := testenv.FreeAddress(t)
	withToken := func(calls string) string {
		return writeBootstrap(t, fmt.Sprintf(`{"server_uri": %q, "channel_creds": [{"type": "insecure"}]},
			{"server_uri": %q, "channel_creds": [{"type": "unknown"}, {"type": "tls", "config": {"ca_certificate_file": %q}}], "call_creds": [%s]}`,
			away, p.address, a.Path("ca.crt"), calls))
	}
	namingtest.AwaitFound(t, open(t, Config{Cluster: cluster, Bootstrap: withToken(fmt.Sprintf(`{"type": "jwt_token_file", "config": {"jwt_token_file": %q}}`, file))}), one)
	r := open(t, Config{Cluster: cluster, Bootstrap: withToken("")})
	seen := map[bool]string{} // The key is true for an error from the running control plane.
	require.Eventually(t, func() bool {
		_, err := r.Resolve(t.Context())
		seen[bytes.Contains([]byte(err.Error()), []byte(p.address))] = err.Error()
		return len(seen) == 2
	}, time.Minute, time.Millisecond)
	assert.Contains(t, seen[false], away)
	assert.Contains(t, seen[true], "the token is []: give it a token")
	_, err = testenv.Answer(t, open(t, Config{Cluster: cluster, Bootstrap: p.bootstrap}).Resolve)
	assert.ErrorContains(t, err, "give it the type tls in channel_creds")
}

// If the credentials cannot be built, Resolve must return an ordinary error. The service must not crash.
func TestCredentialsThatMakeNoSense(t *testing.T) {
	t.Parallel()
	for credentials, want := range map[string]string{
		`"channel_creds": [{"type": "tls", "config": {"certificate_file": "own.crt"}}]`:                     "channel_creds of type tls",
		`"channel_creds": [{"type": "insecure"}], "call_creds": [{"type": "jwt_token_file", "config": {}}]`: "call_creds of type jwt_token_file",
	} {
		r := open(t, Config{Cluster: cluster, Bootstrap: writeBootstrap(t, `{"server_uri": "istiod:15012", `+credentials+`}`)})
		_, err := r.Resolve(t.Context())
		assert.ErrorContains(t, err, want)
	}
}

// garbler is a control plane that sends one valid response and then two invalid ones. It passes the client's last
// request to the channel refusal.
type garbler struct {
	discovery.UnimplementedAggregatedDiscoveryServiceServer
	refusal chan *discovery.DiscoveryRequest
}

func (g garbler) StreamAggregatedResources(s discovery.AggregatedDiscoveryService_StreamAggregatedResourcesServer) error {
	good, err := proto.Marshal(&endpoint.ClusterLoadAssignment{ClusterName: cluster, Endpoints: []*endpoint.LocalityLbEndpoints{
		{LbEndpoints: []*endpoint.LbEndpoint{lbEndpoint(one, core.HealthStatus_HEALTHY)}},
	}})
	if err != nil {
		return err
	}
	for i, resource := range []*anypb.Any{{TypeUrl: endpointsTypeURL, Value: good}, {TypeUrl: endpointsTypeURL, Value: []byte("garbage")}, {TypeUrl: "other"}} {
		if _, err := s.Recv(); err != nil {
			return err
		}
		text := fmt.Sprint(i)
		if err := s.Send(&discovery.DiscoveryResponse{VersionInfo: "v" + text, Nonce: "n" + text, TypeUrl: endpointsTypeURL, Resources: []*anypb.Any{resource}}); err != nil {
			return err
		}
	}
	last, err := s.Recv()
	if err != nil {
		return err
	}
	g.refusal <- last
	<-s.Context().Done()
	return nil
}

// The Registry must reject an invalid response as the xDS protocol specifies (NACK), and must keep its endpoints.
func TestAnAnswerThatMakesNoSense(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	g := garbler{refusal: make(chan *discovery.DiscoveryRequest, 1)}
	p.serve(func(s *grpc.Server) { discovery.RegisterAggregatedDiscoveryServiceServer(s, g) })
	r := open(t, Config{Cluster: cluster, Bootstrap: p.bootstrap})
	namingtest.AwaitFound(t, r, one)
	last := <-g.refusal
	assert.Equal(t, []string{"v0", "n2", cluster}, []string{last.VersionInfo, last.ResponseNonce, last.ResourceNames[0]})
	assert.Contains(t, last.ErrorDetail.GetMessage(), `"other"`)
	assert.Equal(t, []string{one}, namingtest.Found(t, r))
	_, err := New(Config{Bootstrap: p.bootstrap})
	require.ErrorContains(t, err, "Cluster is empty")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	r.Watch(ctx, func() {})
}

// agentBootstrap is a shortened copy of the bootstrap file that Istio's agent writes for gRPC.
const agentBootstrap = `{"xds_servers":[{"server_uri":"unix:///etc/istio/proxy/XDS","channel_creds":[{"type":"insecure"}],"server_features":["xds_v3"]}],
	"node":{"id":"sidecar~10.0.0.9~order.shop~shop.svc.cluster.local","metadata":{"GENERATOR":"grpc","ANNOTATIONS":{"a":"b"}},"locality":{"sub_zone":"x"},"UserAgentVersionType":null},
	"certificate_providers":{"default":{"plugin_name":"file_watcher","config":{}}},"server_listener_resource_name_template":"xds.istio.io/grpc/lds/inbound/%s"}`

func TestBootstrapFiles(t *testing.T) {
	t.Setenv(bootstrapFileEnvVar, "")
	t.Setenv(bootstrapTextEnvVar, agentBootstrap)
	node, servers, err := readBootstrap("")
	require.NoError(t, err)
	assert.Equal(t, "sidecar~10.0.0.9~order.shop~shop.svc.cluster.local x grpc",
		node.Id+" "+node.Locality.SubZone+" "+node.Metadata.Fields["GENERATOR"].GetStringValue())
	require.Len(t, servers, 1)
	assert.Equal(t, "unix:///etc/istio/proxy/XDS", servers[0].URI)

	const server = `{"server_uri": "istiod:15010", "channel_creds": [{"type": "insecure"}]}`
	for text, want := range map[string]string{
		"":                                  "there is no bootstrap file",
		"x":                                 bootstrapTextEnvVar + ": invalid character",
		"{}":                                "names no control plane",
		`{"xds_servers": [{}]}`:             "no server_uri",
		`{"xds_servers": [` + server + `]}`: "node has no id",
		`{"xds_servers": [` + server + `], "node": {"id": 7}}`:                                    "node: ",
		`{"xds_servers": [{"server_uri": "istiod:15010", "channel_creds": [{"type": "magic"}]}]}`: `but ["magic"]`,
	} {
		t.Setenv(bootstrapTextEnvVar, text)
		_, err := New(Config{Cluster: cluster})
		assert.ErrorContains(t, err, want, text)
	}
	t.Setenv(bootstrapFileEnvVar, filepath.Join(t.TempDir(), "none"))
	_, err = New(Config{Cluster: cluster})
	require.ErrorIs(t, err, os.ErrNotExist)
}
