package calltrees

import (
	"context"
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

// unreliableFilter is deliver as a provider's filter.
type unreliableFilter struct{ system *system }

func (f unreliableFilter) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) (answer result.Result) {
	attachments := maps.Clone(inv.Attachments())
	err := f.system.deliver(inv.Arguments()[0].(string), func() error {
		maps.Copy(inv.Attachments(), attachments) // Qiao's filter takes its own out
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

func (s *system) addDubbo(t *testing.T) {
	logger.SetLoggerLevel("fatal")
	log.SetOutput(io.Discard) // net/http complains of each reply of Triple
	require.NoError(t, getty.SetLoggerLevel(getty.LoggerLevelFatal))
	dubbo.Register(dubbo.Config{})
	extension.SetFilter("unreliable", func() filter.Filter { return unreliableFilter{s} })
	s.addDubboRoute(t, constant.DubboProtocol, protocol.WithDubbo(), client.WithProtocolDubbo())
	s.addDubboRoute(t, constant.TriProtocol, protocol.WithTriple(), client.WithProtocolTriple())
}

func (s *system) addDubboRoute(t *testing.T, name string, serverProtocol protocol.Option, clientProtocol client.ReferenceOption) {
	address := netip.MustParseAddrPort(testenv.FreeAddress(t))
	iface := "trees.Node" + name + address.String()[len("127.0.0.1:"):] // dubbo-go keeps the interfaces of an earlier run
	// This type of metadata keeps dubbo-go's own service from listening on every interface.
	application := &global.ApplicationConfig{Name: "trees", MetadataType: constant.RemoteMetadataStorageType}
	provider, err := server.NewServer(server.SetServerApplication(application),
		server.WithServerProtocol(serverProtocol.(protocol.ServerOption), protocol.WithIp(address.Addr().String()), protocol.WithPort(int(address.Port()))))
	require.NoError(t, err)
	require.NoError(t, provider.RegisterService(&Node{s}, server.WithInterface(iface),
		server.WithFilter("unreliable,"+dubbo.ProviderFilter), server.WithSerialization(constant.Hessian2Serialization)))
	go func() { _ = provider.Serve() }()
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", address.String())
		return err == nil && conn.Close() == nil && provider.GetServiceOptionsByInterfaceName(iface).IsExport()
	}, longTimeout, 10*time.Millisecond)

	consumer, err := client.NewClient(client.SetClientApplication(application), client.WithClientRequestTimeout(longTimeout))
	require.NoError(t, err)
	conn, err := consumer.NewService(new(withoutIDL), client.WithInterface(iface), client.WithURL(name+"://"+address.String()),
		client.WithFilter(dubbo.ConsumerFilter), clientProtocol, client.WithSerialization(constant.Hessian2Serialization))
	require.NoError(t, err)
	s.routes = append(s.routes, &route{name: "dubbo-go, " + name, call: func(ctx context.Context, n *node) (reply string, err error) {
		err = conn.CallUnary(ctx, []any{n.id}, &reply, "Run", client.WithCallRequestTimeout(longTimeout))
		return reply, err
	}})
}
