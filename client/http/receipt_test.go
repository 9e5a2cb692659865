package http_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// usedAddresses is the set of the addresses that listen and startCoordinator have returned.
var usedAddresses sync.Map

// startCoordinator starts a coordinator at an address that no earlier test has had, because the process remembers which
// coordinators have Java clients.
func startCoordinator(t *testing.T) string {
	address := servertest.Start(t)
	if _, used := usedAddresses.LoadOrStore(address, nil); used {
		return startCoordinator(t)
	}
	return address
}

// listen serves h at a URL that no earlier test has had, because the process remembers which routes give receipts.
func listen(t *testing.T, h nethttp.Handler) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	if _, used := usedAddresses.LoadOrStore(server.URL, nil); used {
		return listen(t, h)
	}
	return server.URL
}

func joined(h nethttp.HandlerFunc) nethttp.Handler { return qiaohttp.Middleware(h, carry.Policy{}) }

// handle returns a handler that runs fn. It responds with the error of fn, or otherwise with reply.
func handle(fn carrytest.Func, reply string) nethttp.HandlerFunc {
	return func(w nethttp.ResponseWriter, r *nethttp.Request) {
		if err := fn(r.Context()); err != nil {
			nethttp.Error(w, err.Error(), nethttp.StatusConflict)
			return
		}
		_, _ = io.WriteString(w, reply)
	}
}

func open(ctx context.Context, via nethttp.RoundTripper, url string) (*nethttp.Response, error) {
	r, err := nethttp.NewRequestWithContext(ctx, nethttp.MethodPut, url, nil)
	if err != nil {
		return nil, err
	}
	return (&nethttp.Client{Transport: via}).Do(r)
}

// put returns a function that sends a PUT request to url, and reads the whole reply.
func put(via nethttp.RoundTripper, url string) carrytest.Func {
	return func(ctx context.Context) error {
		response, err := open(ctx, via, url)
		if err != nil {
			return err
		}
		body, err := io.ReadAll(response.Body)
		if response.StatusCode >= 400 {
			err = fmt.Errorf("status %d: %s", response.StatusCode, body)
		}
		return errors.Join(err, response.Body.Close())
	}
}

func proxyTo(address string, via nethttp.RoundTripper) nethttp.HandlerFunc {
	target, _ := url.Parse(address)
	return (&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }, Transport: via}).ServeHTTP
}

// forwardTo returns a proxy that forwards all headers of the request, but no headers of the reply.
func forwardTo(address string) nethttp.HandlerFunc {
	return func(w nethttp.ResponseWriter, r *nethttp.Request) {
		reply := httptest.NewRecorder()
		proxyTo(address, nil)(reply, r)
		w.WriteHeader(reply.Code)
	}
}

// twice returns a RoundTripper that sends each request twice, and discards the first reply.
func twice(base nethttp.RoundTripper) roundTripper {
	return func(r *nethttp.Request) (*nethttp.Response, error) {
		if response, err := base.RoundTrip(r); err == nil {
			_ = response.Body.Close()
		}
		return base.RoundTrip(r)
	}
}

var ours = &qiaohttp.Transport{}

func TestReceipts(t *testing.T) {
	for name, chain := range map[string]func(nethttp.Handler) nethttp.Handler{
		"direct":                func(h nethttp.Handler) nethttp.Handler { return h },
		"middleware twice":      func(h nethttp.Handler) nethttp.Handler { return joined(h.ServeHTTP) },
		"proxy":                 func(h nethttp.Handler) nethttp.Handler { return proxyTo(listen(t, h), nil) },
		"proxy with transport":  func(h nethttp.Handler) nethttp.Handler { return proxyTo(listen(t, h), ours) },
		"proxy with middleware": func(h nethttp.Handler) nethttp.Handler { return joined(proxyTo(listen(t, h), nil)) },
		"proxy with both": func(h nethttp.Handler) nethttp.Handler {
			proxy := proxyTo(listen(t, h), ours)
			return joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
				proxy(w, r.WithContext(tm.AcceptErrors(r.Context())))
			})
		},
	} {
		for _, size := range []int{0, 10, 100 << 10} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				carrytest.Run(t, func(fn carrytest.Func) carrytest.Func {
					return put(&qiaohttp.Transport{Base: ours}, listen(t, chain(joined(handle(fn, strings.Repeat("x", size))))))
				})
			})
		}
	}
}

func TestWhatTheCallerKnows(t *testing.T) {
	type build = func(service string, tx *carrytest.Tx) carrytest.Func
	redirecting := func(via nethttp.RoundTripper) build {
		return func(service string, tx *carrytest.Tx) carrytest.Func {
			return put(via, listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
				_ = tx.Write(r.Context())
				nethttp.Redirect(w, r, service, nethttp.StatusSeeOther)
			})))
		}
	}
	streaming := func(then func(w nethttp.ResponseWriter, r *nethttp.Request, service string)) build {
		return func(service string, tx *carrytest.Tx) carrytest.Func {
			return put(ours, listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
				w.(nethttp.Flusher).Flush()
				_ = tx.Write(r.Context())
				then(w, r, service)
			})))
		}
	}
	for name, c := range map[string]struct {
		want  string
		fails bool
		build build
	}{
		"retry inside": {"orphan known", false, func(s string, _ *carrytest.Tx) carrytest.Func {
			return put(&qiaohttp.Transport{Base: twice(ours)}, s)
		}},
		"retry behind a joined proxy": {"orphan known", false, func(s string, _ *carrytest.Tx) carrytest.Func {
			return put(ours, listen(t, joined(proxyTo(s, twice(nethttp.DefaultTransport)))))
		}},
		"retry whose second run calls a third party first": {"orphan known", false, func(s string, _ *carrytest.Tx) carrytest.Func {
			var again atomic.Bool
			thirdParty := listen(t, nethttp.HandlerFunc(func(nethttp.ResponseWriter, *nethttp.Request) {}))
			return put(&qiaohttp.Transport{Base: twice(nethttp.DefaultTransport)}, listen(t, joined(handle(func(ctx context.Context) error {
				if again.Swap(true) {
					assert.NoError(t, put(ours, thirdParty)(ctx))
				}
				return put(ours, s)(ctx)
			}, "ok"))))
		}},
		"forwarded headers": {"unverified", false, func(s string, _ *carrytest.Tx) carrytest.Func {
			return put(ours, listen(t, forwardTo(s)))
		}},
		"forwarded behind the middleware": {"unverified", false, func(s string, _ *carrytest.Tx) carrytest.Func {
			return put(ours, listen(t, joined(forwardTo(s))))
		}},
		"redirect":        {"known known", false, redirecting(ours)},
		"redirect inside": {"known known", false, redirecting(&qiaohttp.Transport{Base: roundTripper(nethttp.DefaultClient.Do)})},
		"call after a flush": {"known known", false, streaming(func(_ nethttp.ResponseWriter, r *nethttp.Request, s string) {
			assert.NoError(t, put(ours, s)(r.Context()))
		})},
		"broken body": {"orphan", true, streaming(func(nethttp.ResponseWriter, *nethttp.Request, string) { panic(nethttp.ErrAbortHandler) })},
		"task fails after a flush": {"orphan", true, streaming(func(_ nethttp.ResponseWriter, r *nethttp.Request, _ string) {
			assert.NoError(t, tm.Go(r.Context(), func(context.Context) error { return carrytest.ErrRefused }))
		})},
		"gRPC error": {"orphan", false, streaming(func(w nethttp.ResponseWriter, _ *nethttp.Request, _ string) {
			w.Header().Set(nethttp.TrailerPrefix+"Grpc-Status", "14")
		})},
	} {
		ctx, tx := carrytest.Begin(t, true)
		err := c.build(listen(t, joined(handle(tx.Write, "ok"))), tx)(ctx)
		assert.Equal(t, c.fails, err != nil, "%s: %v", name, err)
		assert.Equal(t, c.want, tx.Branches(), name)
	}
}

func TestAStreamThatIsCancelledAfterItsAnswer(t *testing.T) {
	ctx, tx := carrytest.Begin(t, true)
	next := put(ours, listen(t, joined(handle(tx.Write, ""))))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	response, err := open(ctx, ours, listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		w.(nethttp.Flusher).Flush()
		fmt.Fprintln(w, tx.Write(r.Context()), next(r.Context()))
		w.(nethttp.Flusher).Flush()
		<-t.Context().Done()
	})))
	require.NoError(t, err)
	_, err = response.Body.Read(make([]byte, 1))
	require.NoError(t, err)
	cancel()
	_, err = io.ReadAll(response.Body)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, response.Body.Close())
	assert.Equal(t, "known unverified", tx.Branches())
}

func TestRequireReceipt(t *testing.T) {
	for _, receipt := range []string{"", "nonsense", "999999 a:1"} {
		ctx, _ := carrytest.Begin(t, false)
		service := listen(t, nethttp.HandlerFunc(func(w nethttp.ResponseWriter, _ *nethttp.Request) { w.Header().Set(carry.KeyReceipt, receipt) }))
		demanding := put(&qiaohttp.Transport{Base: &qiaohttp.Transport{RequireReceipt: true}}, service)
		require.NoError(t, put(ours, service)(ctx))
		require.NoError(t, demanding(t.Context()), "outside of a transaction")
		require.ErrorIs(t, demanding(ctx), carry.ErrNoReceipt)
		require.ErrorIs(t, inflight.ScopeOf(ctx).Wait(ctx), carry.ErrNoReceipt)
	}
}

// The middleware must change nothing that a handler or its caller can observe, over both HTTP/1 and HTTP/2.
func TestRepliesStayTheSame(t *testing.T) {
	type writer = nethttp.ResponseWriter
	handlers := map[string]func(writer){
		"nothing": func(writer) {},
		"sniffed": func(w writer) { fmt.Fprint(w, "<ht"); fmt.Fprint(w, "ml>") },
		"copied":  func(w writer) { _, _ = io.CopyN(w, strings.NewReader(strings.Repeat("x", 1<<16)), 1<<16) },
		"hints":   func(w writer) { w.WriteHeader(103); w.WriteHeader(201) },
		"late": func(w writer) {
			w.Header().Set("Trailer", "Sum")
			w.Header().Set("Early", "1")
			w.WriteHeader(201)
			w.Header().Del("Early")
			w.Header().Set("Late", "1")
			w.Header().Set("Sum", "1")
		},
		"bodyless": func(w writer) {
			w.WriteHeader(204)
			_, err := fmt.Fprint(w, "x")
			assert.ErrorIs(t, err, nethttp.ErrBodyNotAllowed)
		},
		"methods": func(w writer) {
			_, hijacks := w.(nethttp.Hijacker)
			_, pushes := w.(nethttp.Pusher)
			fmt.Fprint(w, hijacks, pushes, w.(interface{ CloseNotify() <-chan bool }).CloseNotify() != nil,
				nethttp.NewResponseController(w).EnableFullDuplex())
		},
		"panic": func(w writer) { w.WriteHeader(418); fmt.Fprint(w, "so far"); panic("stop") },
	}
	for _, http2 := range []bool{false, true} {
		inner := joined(func(w writer, r *nethttp.Request) { handlers[r.URL.Path[1:]](w) })
		server := httptest.NewUnstartedServer(nethttp.HandlerFunc(func(w writer, r *nethttp.Request) {
			defer func() { fmt.Fprint(w, recover()) }()
			inner.ServeHTTP(w, r)
		}))
		server.EnableHTTP2 = http2
		server.StartTLS()
		t.Cleanup(server.Close)
		for name := range handlers {
			reply := func(ctx context.Context) string {
				r, err := open(ctx, &qiaohttp.Transport{Base: server.Client().Transport}, server.URL+"/"+name)
				require.NoError(t, err)
				body, err := io.ReadAll(r.Body)
				r.Header.Del("Date")
				return fmt.Sprint(r.Status, r.Header, r.ContentLength, r.Trailer, err, r.Body.Close(), string(body))
			}
			for _, checked := range []bool{false, true} {
				ctx, _ := carrytest.Begin(t, checked)
				assert.Equal(t, reply(t.Context()), reply(ctx), name)
			}
		}
	}
}

// ownWriter is the ResponseWriter of an application's middleware.
type ownWriter struct{ nethttp.ResponseWriter }

func listenBehindMiddleware(t *testing.T, handler nethttp.HandlerFunc) string {
	inner := joined(handler)
	return listen(t, nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) { inner.ServeHTTP(&ownWriter{w}, r) }))
}

func TestAHandlerOfSeatasCallerKeepsItsMiddlewaresWriter(t *testing.T) {
	ctx, tx := carrytest.Begin(t, true)
	seata := roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
		r = r.Clone(r.Context())
		r.Header.Set(xid.Key, xid.FromContext(ctx))
		return nethttp.DefaultTransport.RoundTrip(r)
	})
	serve := func(fn carrytest.Func) string {
		return listenBehindMiddleware(t, func(w nethttp.ResponseWriter, r *nethttp.Request) { handle(fn, "ok")(w.(*ownWriter), r) })
	}
	require.NoError(t, put(seata, serve(tx.Write))(t.Context()))
	assert.Equal(t, "unverified", tx.Branches())
	assert.Error(t, put(seata, serve(func(ctx context.Context) error {
		return tm.Go(ctx, func(context.Context) error { return carrytest.ErrRefused })
	}))(t.Context()))
}

func TestAHandlerThatGivesAReceiptUnwrapsItsMiddlewaresWriter(t *testing.T) {
	for _, checked := range []bool{false, true} {
		ctx, tx := carrytest.Begin(t, checked)
		serve := func(fn carrytest.Func) string {
			return listenBehindMiddleware(t, func(w nethttp.ResponseWriter, r *nethttp.Request) {
				assert.IsType(t, new(ownWriter), w.(interface{ Unwrap() nethttp.ResponseWriter }).Unwrap())
				handle(fn, "ok")(w, r)
			})
		}
		require.NoError(t, put(&qiaohttp.Transport{Base: twice(nethttp.DefaultTransport)}, serve(tx.Write))(ctx))
		assert.Equal(t, "orphan known", tx.Branches())
		assert.Error(t, put(ours, serve(func(ctx context.Context) error {
			return tm.Go(ctx, func(context.Context) error { return carrytest.ErrRefused })
		}))(ctx))
	}
}
