package connect_test

import (
	"context"
	nethttp "net/http"
	"net/http/httptest"
	"testing"

	goconnect "connectrpc.com/connect"
	"github.com/stretchr/testify/assert"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/qiao-tx/qiao/client/carry"
	qiaoconnect "github.com/qiao-tx/qiao/client/connect"
	"github.com/qiao-tx/qiao/internal/testing/onetrace"
)

// traced propagates the trace in both clients and handlers, like otelconnect's interceptor when it trusts its callers.
func traced(next goconnect.UnaryFunc) goconnect.UnaryFunc {
	return func(ctx context.Context, request goconnect.AnyRequest) (goconnect.AnyResponse, error) {
		carrier := propagation.HeaderCarrier(request.Header())
		if request.Spec().IsClient {
			otel.GetTextMapPropagator().Inject(ctx, carrier)
		} else {
			ctx = otel.GetTextMapPropagator().Extract(ctx, carrier)
		}
		return next(ctx, request)
	}
}

// OpenTelemetry's interceptor may come before or after Qiao's interceptor.
func TestOneTrace(t *testing.T) {
	ours := qiaoconnect.Interceptor(carry.Policy{})
	theirs := goconnect.UnaryInterceptorFunc(traced)
	for name, both := range map[string][]goconnect.Interceptor{"before": {theirs, ours}, "after": {ours, theirs}} {
		t.Run(name, func(t *testing.T) {
			onetrace.Test(t, func(handle func(context.Context) error) func(context.Context) error {
				const procedure = "/qiao.Test/Ask"
				mux := nethttp.NewServeMux()
				mux.Handle(procedure, goconnect.NewUnaryHandler(procedure, func(ctx context.Context, _ *goconnect.Request[text]) (*goconnect.Response[text], error) {
					assert.NoError(t, handle(ctx))
					return goconnect.NewResponse(&text{}), nil
				}, goconnect.WithInterceptors(both...)))
				server := httptest.NewServer(mux)
				t.Cleanup(server.Close)
				client := goconnect.NewClient[text, text](server.Client(), server.URL+procedure, goconnect.WithInterceptors(both...))
				return func(ctx context.Context) error {
					_, err := client.CallUnary(ctx, goconnect.NewRequest(&text{}))
					return err
				}
			})
		})
	}
}
