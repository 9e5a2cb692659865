package calltrees

import (
	"context"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/netip"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/filter"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	"dubbo.apache.org/dubbo-go/v3/global"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/dubbo"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/triple"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/server"
	getty "github.com/apache/dubbo-getty"
	"github.com/dubbogo/gost/log/logger"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	_ "github.com/qiao-tx/qiao/test/calltrees/internal/protoconflict"
)

// Node is the Dubbo service.
type Node struct{ system *system }

func (n *Node) Run(ctx context.Context, id string) (string, error) { return n.system.answer(ctx, id) }

// withoutIDL tells dubbo-go that there is no generated code.
type withoutIDL struct{}

// unreliableFilter is a provider-side filter that injects network faults with system.deliver.
type unreliableFilter struct{ system *system }

func (f unreliableFilter) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) (answer result.Result) {
	attachments := maps.Clone(inv.Attachments())
	err := f.system.deliver(inv.Arguments()[0].(string), func() error {
		maps.Copy(inv.Attachments(), attachments) // restore the attachments, because Qiao's filter removes its own
		answer = next.Invoke(ctx, inv)
		return answer.Error()
	})
	if err == errLost {
		return &result.RPCResult{Err: err}
	}
	return answer
}

func (unreliableFilter) OnResponse(_ context.Context, r result.Result, _ base.Invoker, _ base.Invocation) result.Result {
	return r
}

func (s *system) addDubbo(t *testing.T, host, iface string) {
	logger.SetLoggerLevel("fatal")
	log.SetOutput(io.Discard) // net/http logs a complaint for each Triple reply
	require.NoError(t, getty.SetLoggerLevel(getty.LoggerLevelFatal))
	dubbo.Register(dubbo.Config{})
	extension.SetFilter("unreliable", func() filter.Filter { return unreliableFilter{s} })
	overDubbo := freeAddress(t, host)
	overTriple := freeAddress(t, host)
	provider, err := server.NewServer(server.SetServerApplication(dubboApplication()),
		servedAt(overDubbo, protocol.WithDubbo()), servedAt(overTriple, protocol.WithTriple()))
	require.NoError(t, err)
	require.NoError(t, provider.RegisterService(&Node{s}, server.WithInterface(iface),
		server.WithFilter("unreliable,"+dubbo.ProviderFilter), server.WithSerialization(constant.Hessian2Serialization)))
	go func() { _ = provider.Serve() }()
	require.Eventually(t, func() bool {
		return listens(overDubbo) && listens(overTriple) && provider.GetServiceOptionsByInterfaceName(iface).IsExport()
	}, longTimeout, 10*time.Millisecond)
	s.addDubboEndpoint(t, iface, endpoint{route{name: "dubbo → dubbo-go"}, "dubbo://" + overDubbo}, client.WithProtocolDubbo())
	s.addDubboEndpoint(t, iface, endpoint{route{name: "tri → dubbo-go"}, "tri://" + overTriple}, client.WithProtocolTriple())
}

// dubboApplication returns the configuration of the application. Its metadata type keeps dubbo-go's built-in service
// from listening on every interface.
func dubboApplication() *global.ApplicationConfig {
	return &global.ApplicationConfig{Name: "trees", MetadataType: constant.RemoteMetadataStorageType}
}

func freeAddress(t *testing.T, host string) string {
	return fmt.Sprint(host, ":", netip.MustParseAddrPort(testenv.FreeAddress(t)).Port())
}

func servedAt(address string, over protocol.Option) server.ServerOption {
	at := netip.MustParseAddrPort(address)
	return server.WithServerProtocol(over.(protocol.ServerOption), protocol.WithIp(at.Addr().String()), protocol.WithPort(int(at.Port())))
}

func listens(address string) bool {
	conn, err := net.Dial("tcp", address)
	return err == nil && conn.Close() == nil
}

func (s *system) addDubboEndpoint(t *testing.T, iface string, e endpoint, over client.ReferenceOption) {
	s.endpoints = append(s.endpoints, e)
	consumer, err := client.NewClient(client.SetClientApplication(dubboApplication()), client.WithClientRequestTimeout(longTimeout))
	require.NoError(t, err)
	conn, err := consumer.NewService(new(withoutIDL), client.WithInterface(iface), client.WithURL(e.address),
		client.WithFilter(dubbo.ConsumerFilter), over, client.WithSerialization(constant.Hessian2Serialization))
	require.NoError(t, err)
	r := e.route
	r.name = "dubbo-go → " + e.name
	r.call = func(ctx context.Context, n *node) (string, error) {
		var reply any // not a string: over Triple, dubbo-go panics if it has to decode a Java exception into a string
		if err := conn.CallUnary(ctx, []any{n.id}, &reply, "run", client.WithCallRequestTimeout(longTimeout)); err != nil {
			return "", err
		}
		return fmt.Sprint(reply), nil
	}
	s.routes = append(s.routes, &r)
}
