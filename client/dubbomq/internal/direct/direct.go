// Package direct sets up dubbo-go servers and clients without a registry, for the tests and the benchmark.
package direct

import (
	"net"
	"strconv"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover" // dubbo-go finds its defaults by name
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	_ "dubbo.apache.org/dubbo-go/v3/filter/otel/trace"
	"dubbo.apache.org/dubbo-go/v3/global"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/server"
	"github.com/apache/rocketmq-client-go/v2/rlog"
	"github.com/dubbogo/gost/log/logger"

	"github.com/qiao-tx/qiao/client/dubbo"
)

// Prepare registers the filters and silences the libraries.
func Prepare() {
	logger.SetLoggerLevel("fatal")
	rlog.SetLogLevel("fatal")
	dubbo.Register(dubbo.Config{})
}

// application returns an application configuration that keeps dubbo-go's metadata service from listening on a port.
func application() *global.ApplicationConfig {
	return &global.ApplicationConfig{Name: "direct", MetadataType: constant.RemoteMetadataStorageType}
}

// Serve serves handler as the named interface, with group "g" and version "1". It returns once the service is ready.
func Serve(nameServer, name string, handler any) error {
	host, port, _ := net.SplitHostPort(nameServer) // The protocol reports an invalid address later.
	number, _ := strconv.Atoi(port)
	srv, err := server.NewServer(server.SetServerApplication(application()),
		server.WithServerProtocol(protocol.WithProtocol("rocketmq"), protocol.WithIp(host), protocol.WithPort(number)))
	if err != nil {
		return err
	}
	err = srv.RegisterService(handler, server.WithInterface(name), server.WithGroup("g"), server.WithVersion("1"),
		server.WithFilter(constant.OTELServerTraceKey+","+dubbo.ProviderFilter))
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve() }()
	for !srv.GetServiceOptionsByInterfaceName(name).IsExport() {
		select {
		case err := <-ended:
			return err
		case <-time.After(time.Millisecond):
		}
	}
	return nil
}

// Dial returns a connection to an interface that was started with Serve.
func Dial(nameServer, name string) (*client.Connection, error) {
	cli, err := client.NewClient(client.SetClientApplication(application()), client.WithClientRequestTimeout(2*time.Minute))
	if err != nil {
		return nil, err
	}
	type withoutIDL struct{}
	return cli.NewService(&withoutIDL{}, client.WithInterface(name), client.WithGroup("g"), client.WithVersion("1"),
		client.WithProtocol("rocketmq"), client.WithURL("rocketmq://"+nameServer),
		client.WithFilter(constant.OTELClientTraceKey+","+dubbo.ConsumerFilter))
}
