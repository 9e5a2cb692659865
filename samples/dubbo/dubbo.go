package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"dubbo.apache.org/dubbo-go/v3"
	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/logger"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	"dubbo.apache.org/dubbo-go/v3/server"
	getty "github.com/apache/dubbo-getty"
)

// This file is ordinary dubbo-go code. It names no filter, because qiaodubbo.Setup adds Qiao's filters to every client and
// server. The sample needs no registry and no generated stubs, so it uses direct URLs and Hessian2.

const callTimeout = 10 * time.Second

// node is a dubbo-go instance, with the protocol and address of its server.
type node struct {
	instance          *dubbo.Instance
	protocol, address string
}

// newNode creates a dubbo-go instance that will serve the protocol rpc on a free loopback port.
func newNode(rpc string) (*node, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	address := listener.Addr().(*net.TCPAddr)
	if err := listener.Close(); err != nil { // dubbo-go takes a port number, not a listener
		return nil, err
	}

	n := &node{protocol: constant.TriProtocol, address: address.String()}
	protocolOption := protocol.WithTriple()
	if rpc == "dubbo" {
		n.protocol = constant.DubboProtocol
		protocolOption = protocol.WithDubbo()
	}
	n.instance, err = dubbo.NewInstance(
		dubbo.WithName("sample"),
		dubbo.WithProtocol(protocolOption.(protocol.ServerOption), protocol.WithIp("127.0.0.1"), protocol.WithPort(address.Port)),
		dubbo.WithRemoteMetadata(),                  // otherwise the metadata service listens on every network interface
		dubbo.WithLogger(logger.WithLevel("fatal")), // dubbo-go is very verbose
	)
	_ = getty.SetLoggerLevel(getty.LoggerLevelError) // fails only if getty's logger has been replaced
	return n, err
}

// serve starts the server, and waits until it is ready. handlers maps interface names to their implementations.
func (n *node) serve(handlers map[string]any) error {
	srv, err := n.instance.NewServer(server.WithServerSerialization(constant.Hessian2Serialization))
	if err != nil {
		return err
	}
	for name, handler := range handlers {
		if err := srv.RegisterService(handler, server.WithInterface(name)); err != nil {
			return fmt.Errorf("publish %s: %w", name, err)
		}
	}

	// dubbo-go creates the protocol on first use, without a lock. Create it here, so that the server's goroutine does
	// not race with clients.
	extension.GetProtocol(n.protocol)
	serveErr := make(chan error, 1)
	go func() { serveErr <- srv.Serve() }() // runs until the process exits, because dubbo-go's servers do not stop by themselves
	for !allPublished(srv, handlers) || !n.acceptsConnections() {
		select {
		case err := <-serveErr:
			return fmt.Errorf("the Dubbo server ended: %w", err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	return nil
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
func (n *node) acceptsConnections() bool {
	conn, err := net.Dial("tcp", n.address)
	return err == nil && conn.Close() == nil
}

// withoutIDL is an empty service stub, which signals to dubbo-go that there is no generated code. With the dubbo
// protocol it could have a function field for each method, but with triple, calls must go through the Connection.
type withoutIDL struct{}

// dial returns a connection to the named interface of the node's own server. It keeps dubbo-go's default retries.
func (n *node) dial(name string) (*client.Connection, error) {
	cli, err := n.instance.NewClient()
	if err != nil {
		return nil, err
	}
	return cli.NewService(&withoutIDL{}, client.WithInterface(name), client.WithURL(n.protocol+"://"+n.address),
		client.WithProtocol(n.protocol), client.WithSerialization(constant.Hessian2Serialization))
}

// call invokes a Dubbo method. It passes the timeout with each call, because with the dubbo protocol dubbo-go ignores
// other timeout settings here.
func call(ctx context.Context, c *client.Connection, reply any, method string, args ...any) error {
	return c.CallUnary(ctx, args, reply, method, client.WithCallRequestTimeout(callTimeout))
}
