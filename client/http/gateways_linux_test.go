package http_test

import (
	"io"
	nethttp "net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// backend is a service behind a gateway.
type backend struct {
	t       *testing.T
	address string
	seen    atomic.Value // the XID and branch type of the last call
	calls   atomic.Int32
}

// startBackend starts the service. For a call to /fail, it breaks the connection.
func startBackend(t *testing.T) *backend {
	b := &backend{t: t}
	service := httptest.NewServer(qiaohttp.Middleware(nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		b.calls.Add(1)
		assert.Equal(t, xid.FromContext(r.Context()), r.Header.Get(xid.Key))
		b.seen.Store(xid.FromContext(r.Context()) + " " + xid.BranchType(r.Context()))
		if r.URL.Path == "/fail" {
			panic(nethttp.ErrAbortHandler)
		}
	}), carry.Policy{JoinWithoutXID: true}))
	t.Cleanup(service.Close)
	b.address = strings.TrimPrefix(service.URL, "http://")
	return b
}

// call sends a request in a transaction to a gateway, and returns the response's status.
func (b *backend) call(gateway, path string) int {
	b.t.Helper()
	// Use PUT, because HTTP allows a gateway to repeat that method.
	r, err := nethttp.NewRequestWithContext(xid.WithBranchType(xid.NewContext(b.t.Context(), "10.0.0.7:8091:42"), xid.TypeTCC),
		nethttp.MethodPut, "http://"+gateway+path, strings.NewReader("x"))
	require.NoError(b.t, err)
	c := nethttp.Client{Transport: &qiaohttp.Transport{Base: &nethttp.Transport{DisableKeepAlives: true}}}
	response, err := c.Do(r)
	require.NoError(b.t, err)
	_, err = io.Copy(io.Discard, response.Body)
	require.NoError(b.t, err)
	require.NoError(b.t, response.Body.Close())
	return response.StatusCode
}

// checkGateways checks that the internal gateway forwards the transaction, and that the edge gateway does not.
// brokenStatus is the status with which the gateway reports a broken connection.
func (b *backend) checkGateways(internal, edge string, brokenStatus int) {
	b.t.Helper()
	require.Equal(b.t, 200, b.call(internal, "/"))
	assert.Equal(b.t, "10.0.0.7:8091:42 TCC", b.seen.Load())
	b.calls.Store(0)
	require.Equal(b.t, brokenStatus, b.call(internal, "/fail"))
	assert.EqualValues(b.t, 1, b.calls.Load(), "a call that may have done its work is not repeated")

	require.Equal(b.t, 200, b.call(edge, "/"))
	assert.Equal(b.t, " ", b.seen.Load(), "nobody outside joins a transaction")
}

// configurations returns the configuration blocks under a heading of docs/gateways.md.
func configurations(t *testing.T, heading, language string) (blocks []string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/gateways.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, found := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, found[1])
	}
	require.Len(t, blocks, 2, "one for calls between services, one for calls from outside")
	return blocks
}

// With the configurations in docs/gateways.md, nginx behaves as that page describes.
func TestThroughNginx(t *testing.T) {
	t.Parallel()
	blocks := configurations(t, "nginx", "nginx")
	b := startBackend(t)
	// Replace both upstream servers of the page's configuration with this service.
	upstreams := regexp.MustCompile(`server +[a-z0-9-]+:8080;`)
	b.checkGateways(testenv.Nginx(t, upstreams.ReplaceAllString(blocks[0], "server "+b.address+";")),
		testenv.Nginx(t, upstreams.ReplaceAllString(blocks[1], "server "+b.address+";")), 502)
}

// With the configurations in docs/gateways.md, Envoy behaves as that page describes.
func TestThroughEnvoy(t *testing.T) {
	t.Parallel()
	blocks := configurations(t, "Envoy", "yaml")
	b := startBackend(t)
	const routes = "route_config:\n"
	require.Contains(t, blocks[0], routes)
	edge := strings.Replace(blocks[0], routes, routes+strings.Repeat(" ", 18)+blocks[1], 1)
	b.checkGateways(testenv.Envoy(t, blocks[0], b.address), testenv.Envoy(t, edge, b.address), 503)
}

// With its default settings, nginx drops TX_XID, and repeats a PUT whose connection breaks.
func TestThroughNginxWithItsDefaults(t *testing.T) {
	type fn = carrytest.Func
	through := func(t *testing.T, h nethttp.Handler, join bool) fn {
		server := "server " + strings.TrimPrefix(listen(t, qiaohttp.Middleware(h, carry.Policy{JoinWithoutXID: join})), "http://") + ";"
		return put(ours, "http://"+testenv.Nginx(t, "upstream s {"+server+server+"} server { listen 8080; location / { proxy_pass http://s; } }"))
	}
	for name, s := range map[string]scenario{
		"lost":     {1, "lost-xid", "underscores_in_headers", func(t *testing.T, add fn) fn { return through(t, handle(add, "ok"), false) }},
		"joined":   {1, "", "", func(t *testing.T, add fn) fn { return through(t, handle(add, strings.Repeat("x", 2<<20)), true) }},
		"repeated": {2, "orphan-branch", tm.ErrMismatch.Error(), func(t *testing.T, add fn) fn { return through(t, losingFirstReply(add), true) }},
	} {
		t.Run(name, func(t *testing.T) { s.run(t, "AT") })
	}
}

// With its default settings, nginx replies with 502 if the headers of a reply exceed 4 KiB.
func TestAReceiptFitsBesideLongHeaders(t *testing.T) {
	const calls = 150
	for _, size := range []int{3200, 3800} {
		scenario{calls, "", "", func(t *testing.T, add carrytest.Func) carrytest.Func {
			call := put(ours, listen(t, joined(handle(add, "ok"))))
			service := listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
				w.Header().Set("Content-Security-Policy", strings.Repeat("x", size))
				for range calls {
					assert.NoError(t, call(r.Context()))
				}
				_, _ = io.WriteString(w, "ok")
			}))
			return put(ours, "http://"+testenv.Nginx(t, "server { listen 8080; underscores_in_headers on; location / { proxy_pass "+service+"; } }"))
		}}.run(t, "TCC")
	}
}
