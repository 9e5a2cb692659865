package remote_test

import (
	"io"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc/remote"
)

// theProxy listens at the address in HTTP_PROXY, which net/http reads only once in a process. Requests to local
// addresses bypass the proxy, so other tests do not use it.
var theProxy net.Listener

func TestMain(m *testing.M) {
	var err error
	theProxy, err = net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	if err := os.Setenv("HTTP_PROXY", "http://shop:secret@"+theProxy.Addr().String()); err != nil {
		panic(err)
	}
	leaks.VerifyTestMain(m)
}

// An HTTP proxy forwards only HTTP/1, so a gRPC call must ask it for a CONNECT tunnel.
func TestGRPCThroughAProxy(t *testing.T) {
	s := newStock(t)
	s.serveGRPC(t)
	var tunnels atomic.Int32
	proxy := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect || r.Host != "stock.internal:50051" || r.Header.Get("Proxy-Authorization") != "Basic c2hvcDpzZWNyZXQ=" {
			http.Error(w, "want a tunnel", http.StatusBadRequest)
			return
		}
		tunnels.Add(1)
		there, err := net.Dial("tcp", s.rpc)
		if !assert.NoError(t, err) {
			return
		}
		here, _, err := http.NewResponseController(w).Hijack()
		if !assert.NoError(t, err) {
			return
		}
		_, _ = io.WriteString(here, "HTTP/1.1 200 Connection established\r\n\r\n")
		go func() {
			_, _ = io.Copy(there, here)
			_ = there.Close()
		}()
		_, _ = io.Copy(here, there)
		_ = here.Close()
	})}
	// Closing the proxy closes its listener. Serve on a duplicate, so that the test can be repeated with -count.
	socket, err := theProxy.(*net.TCPListener).File()
	require.NoError(t, err)
	listener, err := net.FileListener(socket)
	require.NoError(t, err)
	require.NoError(t, socket.Close())
	served := make(chan error, 1)
	go func() { served <- proxy.Serve(listener) }()
	defer func() {
		require.NoError(t, proxy.Close())
		<-served
	}()
	p, err := remote.Register(t.Context(), &registry{}, remote.Config{Name: "stock"})
	require.NoError(t, err)
	defer p.Close()
	call := overGRPC(&stock{rpc: "stock.internal:50051"}, 1)
	ctx := xid.NewContext(t.Context(), "10.0.0.7:8091:1")
	for range 2 {
		_, err = p.Call(ctx, call)
		require.NoError(t, err)
	}
	require.EqualValues(t, 1, tunnels.Load(), "the connection is used again")

	// The proxy refuses this name, which Go exempts from proxies only in lower case.
	_, port, err := net.SplitHostPort(s.rpc)
	require.NoError(t, err)
	call = overGRPC(&stock{rpc: "LOCALHOST:" + port}, 1)
	_, err = p.Call(ctx, call)
	require.ErrorContains(t, err, "NO_PROXY")
	direct, err := remote.Register(t.Context(), &registry{}, remote.Config{Name: "stock", DirectGRPC: true})
	require.NoError(t, err)
	defer direct.Close()
	_, err = direct.Call(xid.NewContext(t.Context(), "10.0.0.7:8091:2"), call)
	require.NoError(t, err)
}
