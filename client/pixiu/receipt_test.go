package pixiu

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"

	pixiuhttp "github.com/apache/dubbo-go-pixiu/pkg/context/http"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
)

// proxyTo returns a service that sends the request to h the given number of times, and keeps the last reply.
func proxyTo(h http.Handler, times int) func(*pixiuhttp.HttpContext) {
	return func(hc *pixiuhttp.HttpContext) {
		var reply *httptest.ResponseRecorder
		for range times {
			reply = httptest.NewRecorder()
			h.ServeHTTP(reply, hc.Request.WithContext(context.Background()))
		}
		hc.SourceResp = reply.Result()
		maps.Copy(hc.Writer.Header(), reply.Header())
		answers(reply.Code, text(""))(hc)
	}
}

func TestABeginRouteChecksReceipts(t *testing.T) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "gateway"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	nothing := func(context.Context, struct{}) error { return nil }
	take, err := tcc.Register(t.Context(), c.RM(), tcc.Action[struct{}]{Name: "take", Try: nothing, Confirm: nothing, Cancel: nothing})
	require.NoError(t, err)
	stock := qiaohttp.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		assert.NoError(t, take.Try(r.Context(), struct{}{}))
	}), carry.Policy{})
	page := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})

	for name, want := range map[string]struct {
		service func(*pixiuhttp.HttpContext)
		status  int
	}{
		"once":               {proxyTo(stock, 1), 200},
		"repeated":           {proxyTo(stock, 2), 500},
		"a maintenance page": {proxyTo(page, 1), 500},
		"over Dubbo":         {answers(200, text("")), 200},
	} {
		begin := Config{Routes: []Route{{Prefix: "/", Transaction: Begin}}}
		answer := passWith(t, c.TM(), begin, httptest.NewRequest(http.MethodPost, "/order", nil), want.service)
		assert.Equal(t, want.status, answer.StatusCode, name)
		assert.Empty(t, answer.Header.Get(carry.KeyReceipt), name)
	}
}

func TestAForwardRouteVouchesForADubboCall(t *testing.T) {
	r := httptest.NewRequest(http.MethodPost, "/stock", nil)
	r.Header.Set("TX_XID", "10.0.0.9:8091:7")
	r.Header.Set(carry.KeyCall, "10.0.0.9:8091:7;path=2.")
	answer := pass(t, &coordinator{}, Config{Routes: []Route{{Prefix: "/", Transaction: Forward}}}, r, answers(200, text("")))
	assert.Equal(t, "7 ?2.", answer.Header.Get(carry.KeyReceipt))
}
