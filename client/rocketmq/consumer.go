package rocketmq

import (
	"context"

	"github.com/apache/rocketmq-client-go/v2/primitive"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Context returns the context in which to handle a consumed message. The result depends on how the message was sent:
//   - With SendNow: the context carries the sender's global transaction, if policy allows. The handler's work joins
//     that transaction as long as it is open.
//   - With Send: the context carries no transaction, because the message is delivered only after the decision to
//     commit. Begin a new transaction with tm.Run if the handler needs one.
//
// Writes outside of a transaction respect global locks, like those of a saga's step.
//
// The context also continues the sender's trace, if OpenTelemetry's global propagator is set in both processes and ctx
// has no span yet.
//
// An error means that the message carries an invalid XID, or the XID of a coordinator that policy does not allow.
// Redelivering the message does not help.
func Context(ctx context.Context, m *primitive.MessageExt, policy carry.Policy) (context.Context, error) {
	ctx = xid.NewContext(sqlctx.Callback(ctx), "")
	if !trace.SpanContextFromContext(ctx).IsValid() {
		ctx = otel.GetTextMapPropagator().Extract(ctx, propagation.MapCarrier(m.GetProperties()))
	}
	if m.GetProperty(branchKey) != "" { // Only Send sets this property, so the message's transaction is already decided.
		return ctx, nil
	}
	var received carry.Received
	for key, value := range m.GetProperties() {
		received.Add(key, value)
	}
	return policy.Join(ctx, &received)
}

// XID returns the global transaction in which a message was sent, or "".
func XID(m *primitive.MessageExt) string { return m.GetProperty(xid.Key) }
