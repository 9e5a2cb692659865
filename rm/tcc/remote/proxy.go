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

// proxyKey has the proxy through which a gRPC connection without TLS is tunnelled.
type proxyKey struct{}

// proxied notes the environment's HTTP proxy for a gRPC target without TLS. net/http would
// speak HTTP/2 to the proxy itself, which takes HTTP/1. As other gRPC clients do, the call
// goes through a tunnel, for which HTTPS_PROXY counts first. SOCKS is a tunnel by itself.
func proxied(ctx context.Context, target *url.URL) (context.Context, error) {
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

// proxyOf is the proxy that net/http deals with: for TLS any, else SOCKS.
func proxyOf(r *http.Request) (*url.URL, error) {
	if r.Context().Value(proxyKey{}) != nil {
		return nil, nil
	}
	proxy, err := http.ProxyFromEnvironment(r)
	if proxy != nil && r.URL.Scheme == "http" && strings.HasPrefix(proxy.Scheme, "http") {
		return nil, nil // Config.DirectGRPC
	}
	return proxy, err
}

const bypassProxy = "; to connect directly, name the participant in NO_PROXY or set remote.Config.DirectGRPC"

// dial connects to address, through the tunnel that ctx names if any.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	proxy, tunnelled := ctx.Value(proxyKey{}).(*url.URL)
	if !tunnelled {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	conn, err := dialProxy(ctx, proxy)
	if err != nil {
		return nil, fmt.Errorf("connect to the proxy %s: %w"+bypassProxy, proxy.Redacted(), err)
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	reader, err := tunnel(conn, proxy, address)
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("tunnel through the proxy %s to %s: %w"+bypassProxy, proxy.Redacted(), address, err)
	}
	return tunnelConn{conn, reader}, nil
}

func dialProxy(ctx context.Context, proxy *url.URL) (net.Conn, error) {
	port := proxy.Port()
	if port == "" {
		port = proxy.Scheme // the service of that name
	}
	address := net.JoinHostPort(proxy.Hostname(), port)
	if proxy.Scheme == "https" {
		return new(tls.Dialer).DialContext(ctx, "tcp", address)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// tunnel asks the proxy for a connection to address. What comes after its answer is read
// from the reader.
func tunnel(conn net.Conn, proxy *url.URL, address string) (*bufio.Reader, error) {
	r := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: make(http.Header)}
	if user := proxy.User; user != nil {
		password, _ := user.Password()
		r.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := r.Write(conn); err != nil {
		return nil, err
	}
	reader := bufio.NewReader(conn)
	answer, err := http.ReadResponse(reader, r)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answered %s", answer.Status)
	}
	return reader, nil
}

// tunnelConn reads what the proxy's answer was followed by.
type tunnelConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c tunnelConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
