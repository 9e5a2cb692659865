package remote

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// proxyKey is the context key for the HTTP proxy through which dial tunnels a gRPC connection without TLS.
type proxyKey struct{}

// withTunnelProxy returns a context that carries the environment's HTTP proxy, if there is one for this gRPC target without
// TLS. dial then opens a CONNECT tunnel through the proxy, as other gRPC clients do. Without the tunnel, net/http would
// speak HTTP/2 directly to the proxy, which expects HTTP/1.
//
// HTTPS_PROXY takes precedence over HTTP_PROXY. A SOCKS proxy needs no special handling, because it is already a
// tunnel.
func withTunnelProxy(ctx context.Context, target *url.URL) (context.Context, error) {
	for _, scheme := range []string{"https", "http"} {
		proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: scheme, Host: target.Host}})
		if err != nil {
			return ctx, err
		}
		if proxy != nil && strings.HasPrefix(proxy.Scheme, "http") {
			return context.WithValue(ctx, proxyKey{}, proxy), nil
		}
	}
	return ctx, nil
}

// grpcProxy is the Proxy function of the gRPC transport. It lets net/http handle any proxy for a TLS connection, but only
// a SOCKS proxy for a connection without TLS. HTTP proxies for those connections are handled by dial.
func grpcProxy(r *http.Request) (*url.URL, error) {
	if r.Context().Value(proxyKey{}) != nil {
		return nil, nil
	}
	proxy, err := http.ProxyFromEnvironment(r)
	if proxy != nil && r.URL.Scheme == "http" && strings.HasPrefix(proxy.Scheme, "http") {
		return nil, nil // Config.DirectGRPC is set: bypass the HTTP proxy
	}
	return proxy, err
}

const bypassProxyAdvice = "; to connect directly, name the participant in NO_PROXY or set remote.Config.DirectGRPC"

// dial connects to address. If ctx carries a proxy (see withTunnelProxy), the connection is a tunnel through that
// proxy.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	proxy, tunnelled := ctx.Value(proxyKey{}).(*url.URL)
	if !tunnelled {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	conn, err := dialProxy(ctx, proxy)
	if err != nil {
		return nil, fmt.Errorf("connect to the proxy %s: %w"+bypassProxyAdvice, proxy.Redacted(), err)
	}

	// If ctx ends during the CONNECT request, close the connection to interrupt the request.
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	reader, err := openTunnel(conn, proxy, address)
	if !stop() { // ctx has ended, so the connection is closed
		err = context.Cause(ctx)
	}
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("tunnel through the proxy %s to %s: %w"+bypassProxyAdvice, proxy.Redacted(), address, err)
	}
	return tunnelConn{conn, reader}, nil
}

func dialProxy(ctx context.Context, proxy *url.URL) (net.Conn, error) {
	port := proxy.Port()
	if port == "" {
		port = proxy.Scheme // net resolves "http" and "https" to their default ports
	}
	address := net.JoinHostPort(proxy.Hostname(), port)
	if proxy.Scheme == "https" {
		return new(tls.Dialer).DialContext(ctx, "tcp", address)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// openTunnel sends a CONNECT request for address to the proxy. All further reads must use the returned reader, because
// it may have buffered data that follows the proxy's response.
func openTunnel(conn net.Conn, proxy *url.URL, address string) (*bufio.Reader, error) {
	r := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: make(http.Header)}
	if user := proxy.User; user != nil {
		password, _ := user.Password()
		r.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := r.Write(conn); err != nil {
		return nil, err
	}
	reader := bufio.NewReader(conn)
	response, err := http.ReadResponse(reader, r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answered %s", response.Status)
	}
	return reader, nil
}

// tunnelConn is a connection through a proxy. It reads through the buffered reader that openTunnel returned.
type tunnelConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c tunnelConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
