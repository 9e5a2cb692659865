package http_test

import (
	"context"
	nethttp "net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/internal/testing/onetrace"
)

// injectTrace adds the trace headers to each request, as otelhttp's transport does.
func injectTrace(base nethttp.RoundTripper) nethttp.RoundTripper {
	return roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
		r = r.Clone(r.Context())
		otel.GetTextMapPropagator().Inject(r.Context(), propagation.HeaderCarrier(r.Header))
		return base.RoundTrip(r)
	})
}

// extractTrace continues the caller's trace, as otelhttp's handler does.
func extractTrace(next nethttp.Handler) nethttp.Handler {
	return nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		next.ServeHTTP(w, r.WithContext(otel.GetTextMapPropagator().Extract(r.Context(), propagation.HeaderCarrier(r.Header))))
	})
}

// OpenTelemetry's transport and handler must work together with Qiao's, in either order of wrapping.
func TestOneTrace(t *testing.T) {
	joined := func(next nethttp.Handler) nethttp.Handler { return qiaohttp.Middleware(next, qiaohttp.Config{}) }
	for name, wrapped := range map[string]struct {
		transport nethttp.RoundTripper
		handler   func(nethttp.Handler) nethttp.Handler
	}{
		"inside":  {&qiaohttp.Transport{Base: injectTrace(nethttp.DefaultTransport)}, func(h nethttp.Handler) nethttp.Handler { return joined(extractTrace(h)) }},
		"outside": {injectTrace(&qiaohttp.Transport{}), func(h nethttp.Handler) nethttp.Handler { return extractTrace(joined(h)) }},
	} {
		t.Run(name, func(t *testing.T) {
			onetrace.Test(t, func(handle func(context.Context) error) func(context.Context) error {
				server := httptest.NewServer(wrapped.handler(nethttp.HandlerFunc(func(_ nethttp.ResponseWriter, r *nethttp.Request) {
					assert.NoError(t, handle(r.Context()))
				})))
				t.Cleanup(server.Close)
				return func(ctx context.Context) error {
					r, err := nethttp.NewRequestWithContext(ctx, "POST", server.URL, nil)
					require.NoError(t, err)
					status, answer := do(t, &nethttp.Client{Transport: wrapped.transport}, r)
					assert.Equal(t, 200, status, answer)
					return nil
				}
			})
		})
	}
}
