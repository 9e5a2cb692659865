package calltrees

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	"github.com/go-chi/chi/v5/middleware"
	"github.com/go-resty/resty/v2"
	"github.com/hashicorp/go-retryablehttp"
	"github.com/labstack/echo/v4"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogin "github.com/qiao-tx/qiao/client/gin"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// policy lets calls join their transaction behind nginx, which drops the header TX_XID by default.
var policy = carry.Policy{JoinWithoutXID: true}

func join(next http.Handler) http.Handler { return qiaohttp.Middleware(next, policy) }

func (s *system) addHTTP(t *testing.T) {
	routers := s.routers()
	mux := http.NewServeMux()
	for name, router := range routers {
		mux.Handle("/"+name+"/run", s.unreliable(router))
	}
	mux.Handle("GET /job", join(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) })))
	address := listen(t, mux)
	s.startCache(t, address)
	proxies := map[string]string{"no proxy": address, "nginx as advised": advisedNginx(t, address), "nginx with defaults": defaultNginx(t, address)}
	clients := httpClients(t)
	for _, router := range slices.Sorted(maps.Keys(routers)) {
		for _, proxy := range slices.Sorted(maps.Keys(proxies)) {
			server := route{name: proxy + " → " + router, hasTimeout: strings.Contains(router, "Timeout")}
			s.addHTTPEndpoint(endpoint{server, "http://" + proxies[proxy] + "/" + router}, clients)
		}
	}
}

func listen(t *testing.T, handler http.Handler) (address string) {
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // handlers panic on purpose
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// runURL returns the URL that runs node n, in the format that the Java service expects.
func runURL(address string, n *node) string { return address + "/run?plan=" + n.id }

func requested(r *http.Request) (id string) { return r.URL.Query().Get("plan") }

func (s *system) addHTTPEndpoint(unary endpoint, clients map[string]httpClient) {
	unary.overHTTP = true
	streamed := unary
	streamed.name += ", flushed"
	streamed.streams = true
	for _, e := range []endpoint{unary, streamed} {
		s.endpoints = append(s.endpoints, e)
		for _, client := range slices.Sorted(maps.Keys(clients)) {
			s.addHTTPRoute(e, http.MethodPost, client, clients[client])
			s.addHTTPRoute(e, http.MethodPut, client, clients[client]) // nginx repeats a PUT
		}
	}
}

func (s *system) addHTTPRoute(e endpoint, method, client string, send httpClient) {
	r := e.route
	r.name = method + " " + client + " → " + e.name
	r.hasHeaders = true
	r.call = func(ctx context.Context, n *node) (string, error) {
		header := http.Header{}
		if n.style == idempotent {
			header.Set("Idempotency-Key", n.id)
		}
		return readReply(send(ctx, method, runURL(e.address, n), header))
	}
	s.routes = append(s.routes, &r)
}

func readReply(response *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusBadRequest {
		return "", fmt.Errorf("status %d: %s", response.StatusCode, body)
	}
	reply, _, _ := strings.Cut(string(body), "\n")
	return reply, err
}

// routers returns the same handler wrapped in each router, by name. A name lists the middlewares from the outermost to
// the innermost.
func (s *system) routers() map[string]http.Handler {
	handler := http.HandlerFunc(s.serveHTTP)
	chiTimeout := s.timeout(func(next http.Handler, d time.Duration) http.Handler { return middleware.Timeout(d)(next) })
	stdTimeout := s.timeout(func(next http.Handler, d time.Duration) http.Handler { return http.TimeoutHandler(next, d, "too slow") })
	withChi := func(middlewares ...func(http.Handler) http.Handler) http.Handler {
		router := chi.NewRouter()
		router.Use(quietly)
		router.Use(middlewares...)
		router.Handle("/*", handler)
		return router
	}
	gin.SetMode(gin.ReleaseMode)
	withGin := func(middlewares ...gin.HandlerFunc) http.Handler {
		router := gin.New()
		router.Use(middlewares...)
		router.Any("/*path", gin.WrapH(handler))
		return router
	}
	withEcho := echo.New()
	withEcho.Use(echo.WrapMiddleware(join))
	withEcho.Any("/*", echo.WrapHandler(handler))
	return map[string]http.Handler{
		"std-Qiao":                   join(handler),
		"std-Qiao-Timeout":           join(stdTimeout(handler)),
		"std-Timeout-Qiao":           stdTimeout(join(handler)),
		"chi-Qiao-Recoverer-Timeout": withChi(join, middleware.Recoverer, chiTimeout),
		"chi-Recoverer-Timeout-Qiao": withChi(middleware.Recoverer, chiTimeout, join),
		"gin-Qiao-Recovery":          withGin(qiaogin.Middleware(policy), gin.RecoveryWithWriter(nil)),
		"gin-Recovery-Qiao":          withGin(gin.RecoveryWithWriter(nil), qiaogin.Middleware(policy)),
		"echo-Qiao":                  withEcho,
	}
}

// quietly keeps chi's Recoverer from printing stacks.
func quietly(next http.Handler) http.Handler {
	return middleware.RequestLogger(quietLog{})(next)
}

type quietLog struct{}

func (l quietLog) NewLogEntry(*http.Request) middleware.LogEntry { return l }
func (quietLog) Write(int, int, http.Header, time.Duration, any) {}
func (quietLog) Panic(any, []byte)                               {}

// timeout returns a timeout middleware whose limit is short only for nodes with the fault serverTimesOut.
func (s *system) timeout(wrap func(http.Handler, time.Duration) http.Handler) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			limit := longTimeout
			if n := s.find(requested(r)); n.expects(serverTimesOut) {
				n.hurried.Store(true)
				limit = shortTimeout
			}
			wrap(next, limit).ServeHTTP(w, r)
		})
	}
}

func (s *system) serveHTTP(w http.ResponseWriter, r *http.Request) {
	id := requested(r)
	streams := s.find(id).route.streams
	err := s.handle(r.Context(), id, func(reply string) error {
		_, err := fmt.Fprintln(w, reply)
		if streams {
			_ = http.NewResponseController(w).Flush() // fails behind http.TimeoutHandler, which cannot flush
		}
		return err
	})
	if err != nil && streams {
		panic(err)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// unreliable is a middleware that injects network faults: it repeats a request, loses a reply, or cuts a reply short.
// It is the HTTP counterpart of deliver.
func (s *system) unreliable(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n := s.find(requested(r))
		switch {
		case n.fires(repeated):
			next.ServeHTTP(httptest.NewRecorder(), r)
			next.ServeHTTP(w, r)
		case n.fires(lostReply):
			next.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		case n.fires(cutReply):
			next.ServeHTTP(w, r)
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// upstream returns the line of nginx's configuration for one server. max_fails=0 keeps a fault in one tree from making
// nginx disable the server for the other trees.
func upstream(address string) string { return "server " + address + " max_fails=0;" }

func advisedNginx(t *testing.T, address string) string {
	manual, err := os.ReadFile("../../docs/gateways.md")
	require.NoError(t, err)
	advised := regexp.MustCompile("(?s)```nginx\n(.*?)```").FindSubmatch(manual)[1]
	return testenv.Nginx(t, regexp.MustCompile(`server +\S+:8080;`).ReplaceAllString(string(advised), upstream(address)))
}

func defaultNginx(t *testing.T, address string) string {
	return testenv.Nginx(t, "upstream s {"+upstream(address)+upstream(address)+"} server { listen 8080; location / { proxy_pass http://s; } }")
}

func (s *system) startCache(t *testing.T, address string) {
	cache := "proxy_cache_path cache keys_zone=pages:1m; server { listen 8080; underscores_in_headers on; " +
		"location / { proxy_pass http://" + address + "; proxy_cache pages; proxy_cache_valid any 1h; } }"
	s.cached = "http://" + testenv.Nginx(t, cache) + "/job"
}

// readCached fetches a page from nginx's cache. A handler produced that page earlier, with status 202, in another
// transaction.
func (s *system) readCached(ctx context.Context) error {
	_, err := readReply(sendWith(&http.Client{Transport: &qiaohttp.Transport{RequireReceipt: true}})(ctx, http.MethodGet, s.cached, nil))
	return err
}

type httpClient func(ctx context.Context, method, url string, header http.Header) (*http.Response, error)

func sendWith(c *http.Client) httpClient {
	return func(ctx context.Context, method, url string, header http.Header) (*http.Response, error) {
		r, err := http.NewRequestWithContext(ctx, method, url, nil)
		if err != nil {
			return nil, err
		}
		maps.Copy(r.Header, header)
		return c.Do(r)
	}
}

func httpClients(t *testing.T) map[string]httpClient {
	base := &http.Transport{MaxIdleConnsPerHost: 64}
	t.Cleanup(base.CloseIdleConnections)
	joining := &qiaohttp.Transport{Base: base}
	retrying := func(next http.RoundTripper) *http.Client {
		c := retryablehttp.NewClient()
		c.HTTPClient.Transport = next
		c.RetryMax = 1
		c.RetryWaitMin = time.Millisecond
		c.Logger = nil
		return c.StandardClient()
	}
	withResty := resty.New().SetTransport(joining).SetLogger(quietResty{}).SetRetryCount(1).SetRetryWaitTime(time.Millisecond).
		AddRetryCondition(func(r *resty.Response, err error) bool {
			return err != nil || r.StatusCode() >= http.StatusInternalServerError
		})
	return map[string]httpClient{
		"http.Client":              sendWith(&http.Client{Transport: joining}),
		"retryablehttp above Qiao": sendWith(retrying(joining)),
		"retryablehttp below Qiao": sendWith(&http.Client{Transport: &qiaohttp.Transport{Base: retrying(base).Transport}}),
		"resty": func(ctx context.Context, method, url string, header http.Header) (*http.Response, error) {
			r, err := withResty.R().SetContext(ctx).SetHeaderMultiValues(header).Execute(method, url)
			if err != nil || r.IsError() {
				return nil, errors.Join(err, fmt.Errorf("status %d", r.StatusCode()))
			}
			return &http.Response{StatusCode: r.StatusCode(), Body: io.NopCloser(strings.NewReader(r.String()))}, nil
		},
	}
}

type quietResty struct{}

func (quietResty) Errorf(string, ...any) {}
func (quietResty) Warnf(string, ...any)  {}
func (quietResty) Debugf(string, ...any) {}
