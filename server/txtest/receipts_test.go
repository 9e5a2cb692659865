package txtest_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

// withoutMiddleware puts the work behind an HTTP server that does not join transactions.
func (s *shop) withoutMiddleware(w work) (call work, host string) {
	server := httptest.NewServer(http.HandlerFunc(func(reply http.ResponseWriter, r *http.Request) {
		if err := w(r.Context(), "1"); err != nil {
			reply.WriteHeader(http.StatusInternalServerError)
		}
	}))
	s.t.Cleanup(server.Close)
	caller := &http.Client{Transport: &qiaohttp.Transport{Base: server.Client().Transport}}
	return func(ctx context.Context, order string) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL+"/orders/"+order, nil)
		if err != nil {
			return err
		}
		response, err := caller.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d", response.StatusCode)
		}
		return nil
	}, server.Listener.Addr().String()
}

func doNothing(context.Context, string) error { return nil }

func TestAForgottenMiddlewareFails(t *testing.T) {
	s := openShop(t, sqlite, datasource.AT)
	inRun, _ := s.withoutMiddleware(func(ctx context.Context, order string) error {
		return s.client.TM().Run(ctx, tm.Options{Name: "take"}, func(ctx context.Context) error { return take(s.db)(ctx, order) })
	})
	local, _ := s.withoutMiddleware(func(ctx context.Context, order string) error { return take(s.db)(datasource.AllowLocal(ctx), order) })
	for name, w := range map[string]work{"Run": inRun, "AllowLocal": local, "second hop": s.overGRPC(inRun)} {
		f := s.flow(w)
		f.Ignore = []string{"stock", "movement"} // as if the test did not know the called service's database
		assert.Equal(t, 1, strings.Count(s.atomic(f).failures, "no receipt from POST"), name)
	}
}

func TestAThirdPartyIsSuspendedOrSkipped(t *testing.T) {
	s := openShop(t, sqlite, datasource.AT)
	mock, host := s.withoutMiddleware(doNothing)
	assert.Empty(t, s.atomic(s.flow(func(ctx context.Context, order string) error {
		outside, _ := tm.Suspend(ctx)
		return mock(outside, order)
	})).failures)

	f := s.flow(mock)
	f.Skip = append(f.Skip, "no receipt from POST "+host)
	o := s.atomic(f)
	assert.Empty(t, o.failures)
	assert.Regexp(t, "lost reply of call POST .*: ok", o.log)
}

// A request without the context looks like one that is meant to survive a rollback, so only a test can find it.
func TestARequestWithoutTheContextFails(t *testing.T) {
	s := openShop(t, sqlite, datasource.AT)
	stock := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		// The test also injects faults into this transaction.
		_ = s.client.TM().Run(r.Context(), tm.Options{Name: "take"}, func(ctx context.Context) error { return take(s.db)(ctx, "1") })
	}), qiaohttp.Config{}))
	defer stock.Close()
	web := &http.Client{Transport: &qiaohttp.Transport{Base: stock.Client().Transport}}
	failures := s.atomic(s.flow(func(context.Context, string) error {
		response, err := web.Post(stock.URL, "text/plain", nil)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})).failures
	assert.Contains(t, failures, "the flow failed, but left changes")
	assert.Contains(t, failures, `shop.stock, row (item="tea"): n is 8, want 10`)
	assert.Contains(t, failures, "call without the transaction's context")
}
