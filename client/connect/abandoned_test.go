package connect_test

import (
	"context"
	"net/http/httptest"
	"testing"

	goconnect "connectrpc.com/connect"

	"github.com/qiao-tx/qiao/client/carry"
	qiaoconnect "github.com/qiao-tx/qiao/client/connect"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
)

func TestACallerWithoutReceiptsGivesUp(t *testing.T) {
	const procedure = "/qiao.Test/Work"
	with := goconnect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{}))
	carrytest.Abandoned(t, func(fn carrytest.Func) carrytest.Func {
		server := httptest.NewUnstartedServer(goconnect.NewUnaryHandlerSimple(procedure, func(ctx context.Context, m *text) (*text, error) { return m, fn(ctx) }, with))
		server.EnableHTTP2 = true
		server.StartTLS()
		t.Cleanup(server.Close)
		c := goconnect.NewClient[text, text](server.Client(), server.URL+procedure, with)
		return func(ctx context.Context) error {
			_, err := c.CallUnary(ctx, goconnect.NewRequest(new(text)))
			return err
		}
	})
}
