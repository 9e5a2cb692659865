package pixiu

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// keyRetries is the attachment that sets how many times dubbo-go may retry a call.
const keyRetries = "retries"

// carryOverDubbo makes Pixiu's Dubbo client send the transaction with each call. That client does not forward HTTP
// headers. It takes a call's attachments from OpenTelemetry's global propagator, so carryOverDubbo wraps that
// propagator.
func carryOverDubbo() {
	before := otel.GetTextMapPropagator()
	if len(before.Fields()) == 0 {
		// This is OpenTelemetry's default propagator. It would delegate back to ours and recurse, so use an empty one
		// instead.
		before = propagation.NewCompositeTextMapPropagator()
	}
	otel.SetTextMapPropagator(propagator{before})
}

// propagator wraps another propagator, and additionally injects the context's global transaction.
type propagator struct{ propagation.TextMapPropagator }

// Inject implements propagation.TextMapPropagator. It also disables retries for a call in a transaction, because a
// first attempt that seems to have failed may have done its work.
func (p propagator) Inject(ctx context.Context, carrier propagation.TextMapCarrier) {
	p.TextMapPropagator.Inject(ctx, carrier)
	if call, ok := carry.From(ctx); ok {
		carrier.Set(xid.Key, call.XID)
		carrier.Set(xid.KeyBranchType, call.BranchType)
		carrier.Set(keyRetries, "0")
	}
}
