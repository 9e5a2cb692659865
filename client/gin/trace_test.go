package gin_test

import (
	"context"
	nethttp "net/http"
	"net/http/httptest"
	"testing"

	gogin "github.com/gin-gonic/gin"
	"github.com/stretchr/testify/assert"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogin "github.com/qiao-tx/qiao/client/gin"
	"github.com/qiao-tx/qiao/internal/testing/onetrace"
)

// traced is a middleware that puts the caller's trace into the request's context, as otelgin's middleware does.
func traced(c *gogin.Context) {
	before := c.Request.Context()
	c.Request = c.Request.WithContext(otel.GetTextMapPropagator().Extract(before, propagation.HeaderCarrier(c.Request.Header)))
	c.Next()
	c.Request = c.Request.WithContext(before)
}

// OpenTelemetry's middleware may come before or after Qiao's middleware.
func TestOneTrace(t *testing.T) {
	gogin.SetMode(gogin.TestMode)
	for name, both := range map[string][]gogin.HandlerFunc{
		"before": {traced, qiaogin.Middleware(carry.Policy{})}, "after": {qiaogin.Middleware(carry.Policy{}), traced},
	} {
		t.Run(name, func(t *testing.T) {
			onetrace.Test(t, func(handle func(context.Context) error) func(context.Context) error {
				router := gogin.New()
				router.Use(both...)
				router.GET("/", func(c *gogin.Context) { assert.NoError(t, handle(c.Request.Context())) })
				server := httptest.NewServer(router)
				t.Cleanup(server.Close)
				return func(ctx context.Context) error {
					header := nethttp.Header{}
					otel.GetTextMapPropagator().Inject(ctx, propagation.HeaderCarrier(header))
					status, answer, err := get(ctx, server.URL, header)
					assert.Equal(t, 200, status, answer)
					return err
				}
			})
		})
	}
}
