//go:build linux

package contract

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

var schemes = map[string]string{overHTTP: "http", overGRPC: "grpc", overTriple: "tri", overDubbo: "dubbo"}

func usesDubbo(transport string) bool { return transport == overTriple || transport == overDubbo }

func urlOf(transport, address string) string { return schemes[transport] + "://" + address }

// balance returns a URL that leads to either of two replicas. Dubbo's consumers balance their calls themselves. HTTP
// and gRPC go through nginx.
func balance(t *testing.T, transport, first, second string) string {
	if usesDubbo(transport) {
		return urlOf(transport, first) + ";" + urlOf(transport, second)
	}
	route := "listen 8080; location / { proxy_pass http://stock; proxy_http_version 1.1; }"
	if transport == overGRPC {
		route = "listen 8080 http2; location / { grpc_pass grpc://stock; }"
	}
	const config = "upstream stock { server %s max_fails=0; server %s max_fails=0; }\nserver { underscores_in_headers on; %s }"
	return urlOf(transport, testenv.Nginx(t, fmt.Sprintf(config, first, second, route)))
}

// proxyFault is the mistake that a proxy makes with each request that carries a transaction.
type proxyFault int

const (
	noFault       proxyFault = iota
	repeatRequest            // discards the reply, and sends the request again
	dropXID
	hideTransaction // drops Qiao's headers too, so that the callee acts like a service without the middleware
)

func always(fault proxyFault) func() proxyFault { return func() proxyFault { return fault } }

// startFaultyProxy returns the URL of a proxy in front of the replica at target.
func startFaultyProxy(t *testing.T, transport, target string, fault func() proxyFault) string {
	if transport == overDubbo {
		return urlOf(transport, serveTCP(t, testenv.NamespaceAddress, func(conn net.Conn) { proxyDubbo(conn, target, fault) }))
	}
	var protocols http.Protocols
	protocols.SetHTTP1(transport == overHTTP)
	protocols.SetUnencryptedHTTP2(transport != overHTTP)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: target})
	forward.Transport = &http.Transport{Protocols: &protocols}
	forward.ErrorLog = log.New(io.Discard, "", 0)
	proxy := http.Server{Protocols: &protocols, ErrorLog: forward.ErrorLog, Handler: withFault(forward, fault)}
	listener, err := net.Listen("tcp", testenv.NamespaceAddress+":0")
	require.NoError(t, err)
	go func() { _ = proxy.Serve(listener) }()
	t.Cleanup(func() { _ = proxy.Close() })
	return urlOf(transport, listener.Addr().String())
}

func withFault(forward http.Handler, currentFault func() proxyFault) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch fault := currentFault(); {
		case fault == hideTransaction:
			maps.DeleteFunc(r.Header, func(name string, _ []string) bool { return carry.IsKey(name) })
		case fault == dropXID:
			for name := range r.Header {
				if strings.Contains(name, "_") { // as nginx does by default
					r.Header.Del(name)
				}
			}
		case fault == repeatRequest && r.Header.Get(xid.Key) != "":
			body, err := io.ReadAll(r.Body)
			if err != nil {
				panic(http.ErrAbortHandler)
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
			forward.ServeHTTP(httptest.NewRecorder(), r)
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		forward.ServeHTTP(w, r)
	}
}

// proxyDubbo forwards the frames of one connection of the protocol dubbo.
func proxyDubbo(consumer net.Conn, target string, currentFault func() proxyFault) {
	// Wait for a provider that is restarting. If its connections are closed at once, dubbo-go opens thousands more.
	var provider net.Conn
	err := eventually(func() (err error) {
		provider, err = net.Dial("tcp", target)
		return err
	})
	if err != nil {
		return
	}
	defer provider.Close()
	var toRepeat sync.Map // request id to frame
	go func() {
		defer consumer.Close()
		forEachDubboFrame(provider, func(id uint64, frame []byte) (int, error) {
			if request, ok := toRepeat.LoadAndDelete(id); ok {
				return provider.Write(request.([]byte))
			}
			return consumer.Write(frame)
		})
	}()
	forEachDubboFrame(consumer, func(id uint64, frame []byte) (int, error) {
		switch fault := currentFault(); {
		case fault == hideTransaction:
			for _, key := range []string{xid.Key, xid.KeyBranchType, carry.KeyCall} {
				frame = bytes.ReplaceAll(frame, []byte(key), []byte("X"+key[1:]))
			}
		case fault == dropXID:
			frame = bytes.ReplaceAll(frame, []byte("_XID"), []byte("_OFF")) // renaming keeps the frame's length
		case fault == repeatRequest && bytes.Contains(frame, []byte(xid.Key)):
			toRepeat.Store(id, frame)
		}
		return provider.Write(frame)
	})
}

// forEachDubboFrame passes frames to write until reading or writing fails.
func forEachDubboFrame(from io.Reader, write func(requestID uint64, frame []byte) (int, error)) {
	const idOffset, lengthOffset, headerSize = 4, 12, 16
	for {
		frame := make([]byte, headerSize)
		if _, err := io.ReadFull(from, frame); err != nil {
			return
		}
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame[lengthOffset:]))...)
		if _, err := io.ReadFull(from, frame[headerSize:]); err != nil {
			return
		}
		if _, err := write(binary.BigEndian.Uint64(frame[idOffset:]), frame); err != nil {
			return
		}
	}
}
