package dubbo_test

import (
	"context"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	_ "dubbo.apache.org/dubbo-go/v3/filter/otel/trace"
	"dubbo.apache.org/dubbo-go/v3/server"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/internal/testing/onetrace"
)

// Handler is a service that calls the test's function.
type Handler struct{ handle func(context.Context) error }

func (h *Handler) Take(ctx context.Context, item string) (string, error) { return item, h.handle(ctx) }

// dubbo-go's filters for OpenTelemetry may come before or after Qiao's filters.
func TestOneTrace(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		for name, filters := range map[string]struct{ consumer, provider string }{
			"before": {constant.OTELClientTraceKey + "," + dubbo.ConsumerFilter, constant.OTELServerTraceKey + "," + dubbo.ProviderFilters},
			"after":  {dubbo.ConsumerFilter + "," + constant.OTELClientTraceKey, dubbo.ProviderFilters + "," + constant.OTELServerTraceKey},
		} {
			t.Run(name, func(t *testing.T) {
				onetrace.Test(t, func(handle func(context.Context) error) func(context.Context) error {
					address := p.serve(t, &Handler{handle}, nil, server.WithFilter(filters.provider))
					remote := p.dial(t, address, client.WithFilter(filters.consumer))
					return func(ctx context.Context) error {
						var item string
						return remote.call(ctx, &item, "Take", "hat")
					}
				})
			})
		}
	})
}
