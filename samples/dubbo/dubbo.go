package main

import (
	"fmt"
	"net"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	_ "dubbo.apache.org/dubbo-go/v3/filter/accesslog"
	_ "dubbo.apache.org/dubbo-go/v3/filter/echo"
	_ "dubbo.apache.org/dubbo-go/v3/filter/exec_limit"
	_ "dubbo.apache.org/dubbo-go/v3/filter/generic"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	_ "dubbo.apache.org/dubbo-go/v3/filter/token"
	_ "dubbo.apache.org/dubbo-go/v3/filter/tps"
	"dubbo.apache.org/dubbo-go/v3/global"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/dubbo"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/triple"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/server"
	getty "github.com/apache/dubbo-getty"
	"github.com/dubbogo/gost/log/logger"

	qiaodubbo "github.com/qiao-tx/qiao/client/dubbo"
)

// quietLoggers restricts dubbo-go's loggers, which are very verbose, to serious errors.
func quietLoggers() {
	logger.SetLoggerLevel("fatal")
	_ = getty.SetLoggerLevel(getty.LoggerLevelError) // fails only if getty's logger has been replaced
}

// remote is the endpoint of a service: its address, and dubbo-go's name for its protocol.
type remote struct {
	protocol, address string
}

// applicationConfig returns the dubbo-go application settings. They select remote metadata storage, because without a
// registry dubbo-go's metadata service would otherwise listen on every network interface.
func applicationConfig() *global.ApplicationConfig {
	return &global.ApplicationConfig{Name: "sample", MetadataType: constant.RemoteMetadataStorageType}
}

// serve starts a Dubbo server on a free loopback port, and waits until it is ready. handlers maps interface names to
// their implementations.
func serve(rpc string, handlers map[string]any) (remote, error) {
	endpoint := remote{protocol: constant.TriProtocol}
	protocolOption := protocol.WithTriple()
	if rpc == "dubbo" {
		endpoint.protocol = constant.DubboProtocol
		protocolOption = protocol.WithDubbo()
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return endpoint, err
	}
	endpoint.address = listener.Addr().String()
	port := listener.Addr().(*net.TCPAddr).Port
	if err := listener.Close(); err != nil { // dubbo-go takes a port number, not a listener
		return endpoint, err
	}

	srv, err := server.NewServer(
		server.SetServerApplication(applicationConfig()),
		server.WithServerProtocol(protocolOption.(protocol.ServerOption), protocol.WithIp("127.0.0.1"), protocol.WithPort(port)),
		server.WithServerSerialization(constant.Hessian2Serialization),
		server.WithServerFilter(qiaodubbo.ProviderFilters), // handlers join the caller's transaction
	)
	if err != nil {
		return endpoint, err
	}
	for name, handler := range handlers {
		if err := srv.RegisterService(handler, server.WithInterface(name)); err != nil {
			return endpoint, fmt.Errorf("publish %s: %w", name, err)
		}
	}

	// dubbo-go creates the protocol on first use, without a lock. Create it here, so that the server's goroutine does
	// not race with clients.
	extension.GetProtocol(endpoint.protocol)
	serveErr := make(chan error, 1)
	go func() { serveErr <- srv.Serve() }() // runs until the process exits, because dubbo-go's servers do not stop by themselves
	for !allPublished(srv, handlers) || !endpoint.acceptsConnections() {
		select {
		case err := <-serveErr:
			return endpoint, fmt.Errorf("the Dubbo server ended: %w", err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	return endpoint, nil
}

// allPublished reports whether all services are published. An open port does not prove that, because the port opens as
// soon as the first service is published.
func allPublished(srv *server.Server, handlers map[string]any) bool {
	for name := range handlers {
		if !srv.GetServiceOptionsByInterfaceName(name).IsExport() {
			return false
		}
	}
	return true
}

// acceptsConnections reports whether the server accepts connections.
func (r remote) acceptsConnections() bool {
	conn, err := net.Dial("tcp", r.address)
	return err == nil && conn.Close() == nil
}

// withoutIDL is an empty service stub, which signals to dubbo-go that there is no generated code. With the dubbo
// protocol it could have a function field for each method, but with triple, calls must go through the Connection.
type withoutIDL struct{}

// dial returns a connection to the named interface. Its calls propagate the transaction in their context.
func (r remote) dial(name string) (*client.Connection, error) {
	cli, err := client.NewClient(client.SetClientApplication(applicationConfig()),
		client.WithClientFilter(qiaodubbo.ConsumerFilter)) // calls propagate the transaction
	if err != nil {
		return nil, err
	}
	return cli.NewService(&withoutIDL{}, client.WithInterface(name), client.WithURL(r.protocol+"://"+r.address),
		client.WithProtocol(r.protocol), client.WithSerialization(constant.Hessian2Serialization))
}
