package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/cloudwego/hertz/pkg/app"
	"github.com/cloudwego/hertz/pkg/app/client"
	"github.com/cloudwego/hertz/pkg/app/client/retry"
	"github.com/cloudwego/hertz/pkg/app/server"
	"github.com/cloudwego/hertz/pkg/common/config"
	"github.com/cloudwego/hertz/pkg/protocol"
	"github.com/cloudwego/hertz/pkg/protocol/http1/resp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/samples/cloudwego/qiaohertz"
	"github.com/qiao-tx/qiao/tm"
)

func hertzRoute(t *testing.T, handlers ...app.HandlerFunc) (url string) {
	url, stop := serveHertz(func(h *server.Hertz) { h.POST("/take", handlers...) })
	t.Cleanup(stop)
	return url + "/take"
}

func hertzServer(t *testing.T, handler action) (url string) {
	return hertzRoute(t, qiaohertz.ServerMiddleware(carry.Policy{}),
		func(ctx context.Context, c *app.RequestContext) { respond(c, handler(ctx)) })
}

func hertzClient(t *testing.T, options ...config.ClientOption) *client.Client {
	web, err := client.NewClient(append(options, client.WithDialTimeout(callTimeout))...)
	require.NoError(t, err)
	web.Use(qiaohertz.ClientMiddleware)
	t.Cleanup(web.CloseIdleConnections)
	return web
}

func hertzCall(t *testing.T, url string) action { return post(hertzClient(t), url) }

func post(web *client.Client, url string) action {
	return func(ctx context.Context) error {
		return statusError(web.Post(ctx, nil, url, nil))
	}
}

func statusError(status int, body []byte, err error) error {
	if err != nil || status == http.StatusOK {
		return err
	}
	return fmt.Errorf("status %d: %s", status, body)
}

func netHTTPServer(t *testing.T, handler action) (url string) {
	s := httptest.NewUnstartedServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := handler(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}), carry.Policy{}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.Start()
	t.Cleanup(s.Close)
	return s.URL
}

func netHTTPCall(url string) action {
	web := &http.Client{Transport: &qiaohttp.Transport{RequireReceipt: true}}
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
		if err != nil {
			return err
		}
		response, err := web.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return statusError(response.StatusCode, body, err)
	}
}

func TestHertzForgottenMiddleware(t *testing.T) {
	f := newFixture(t)
	url := hertzRoute(t, func(context.Context, *app.RequestContext) {})
	f.expect(carry.ErrNoReceipt, 0, f.takeAnd(f.ignoreError(hertzCall(t, url))))
}

func TestHertzAcceptedWithoutWork(t *testing.T) {
	f := newFixture(t)
	url := hertzRoute(t, qiaohertz.ServerMiddleware(carry.Policy{}), func(_ context.Context, c *app.RequestContext) { c.Status(http.StatusAccepted) })
	f.expect(nil, 0, func(ctx context.Context) error {
		assert.ErrorContains(t, hertzCall(t, url)(ctx), "before it had done any work")
		return nil
	})
}

func TestHertzTimeout(t *testing.T) {
	f := newFixture(t)
	handler, awaitWrite := f.stall()
	call := post(hertzClient(t, client.WithClientReadTimeout(100*time.Millisecond)), hertzServer(t, handler))
	f.expect(tm.ErrMismatch, 0, func(ctx context.Context) error {
		assert.ErrorContains(t, call(ctx), "timeout")
		awaitWrite()
		return nil
	})
}

func TestHertzRetry(t *testing.T) {
	f := newFixture(t)
	web := hertzClient(t, client.WithRetryConfig(retry.WithMaxAttemptTimes(2)))
	web.SetRetryIfFunc(func(*protocol.Request, *protocol.Response, error) bool { return true })
	f.expect(nil, 1, post(web, hertzServer(t, inTurn(returns(errRefused), f.take))))
	f.expect(tm.ErrMismatch, 0, post(web, hertzServer(t, f.take)))
}

func TestHertzRouterRedirect(t *testing.T) {
	f := newFixture(t)
	f.expect(nil, 1, hertzCall(t, hertzServer(t, f.take)+"/"))
}

func TestHertzReusedRequestWithoutResponse(t *testing.T) {
	f := newFixture(t)
	request := protocol.NewRequest(http.MethodPost, hertzServer(t, f.take), nil)
	request.Header.Set("SEATA_XID", "stale")
	f.expect(nil, 1, func(ctx context.Context) error { return hertzClient(t).Do(carry.RequireReceipt(ctx), request, nil) })
	request.Header.VisitAll(func(key, _ []byte) { assert.False(t, carry.IsKey(string(key)), "%s is left", key) })
}

func TestHertzFlushedReply(t *testing.T) {
	f := newFixture(t)
	flushAnd := func(work action) action {
		return hertzCall(t, hertzRoute(t, qiaohertz.ServerMiddleware(carry.Policy{}), func(ctx context.Context, c *app.RequestContext) {
			c.Response.HijackWriter(resp.NewChunkedBodyWriter(&c.Response, c.GetWriter()))
			c.Response.AppendBodyString("working")
			assert.NoError(t, c.Flush())
			assert.NoError(t, work(ctx))
		}))
	}
	f.expect(nil, 1, flushAnd(f.take))
	f.expect(tm.ErrMismatch, 0, flushAnd(f.takeAnd(func(context.Context) error { panic("on purpose") })))
	f.expect(tm.ErrMismatch, 0, flushAnd(func(ctx context.Context) error { return tm.Go(ctx, f.takeAnd(returns(errRefused))) }))
}
