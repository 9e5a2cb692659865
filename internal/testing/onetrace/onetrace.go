// Package onetrace provides a test, shared by the integrations of RPC frameworks, that a global transaction is part of
// its caller's trace.
//
// The test runs a transaction in which the handler of a remote call registers a branch. It then checks that all of the
// transaction's spans are in the caller's trace.
package onetrace

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// recorder returns the recorder of all spans in this process. It is created only once, because OpenTelemetry's global
// tracers keep the first provider that is set.
var recorder = sync.OnceValue(func() *tracetest.SpanRecorder {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	otel.SetTextMapPropagator(propagation.TraceContext{})
	return spans
})

// Test makes a remote call inside a global transaction, and checks that the transaction's spans are in the caller's
// trace.
//
// The function serve sets up the framework under test. It must start a server whose handler calls handle with the
// request's context, and return a function that calls this server. OpenTelemetry's global propagator is set before
// serve runs. The argument extra lists the names of the spans that the transport adds.
func Test(t *testing.T, serve func(handle func(context.Context) error) (call func(context.Context) error), extra ...string) {
	t.Helper()
	spans := recorder()
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	require.NoError(t, c.RM().RegisterResource(t.Context(), stock{}))
	call := serve(func(ctx context.Context) error {
		_, err := c.RM().RegisterBranch(ctx, rm.Registration{XID: xid.FromContext(ctx), Type: protocol.TypeTCC, ResourceID: stock{}.ID()})
		return err
	})

	ctx, caller := otel.Tracer("test").Start(t.Context(), "caller")
	var globalXID string
	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		globalXID = xid.FromContext(ctx)
		return call(ctx)
	})
	caller.End()
	require.NoError(t, err)

	var names []string
	for _, span := range spans.Ended() {
		for _, a := range span.Attributes() {
			if a.Key == "qiao.xid" && a.Value.AsString() == globalXID {
				names = append(names, span.Name())
				assert.Equal(t, caller.SpanContext().TraceID(), span.SpanContext().TraceID(), "%s is in another trace than its caller", span.Name())
			}
		}
	}
	assert.ElementsMatch(t, append(extra, "global transaction order", "qiao begin", "qiao register branch", "qiao commit", "qiao branch commit"), names)
}

// stock is the resource on which the branch is registered. It is a TCC resource, because with TCC a commit returns only
// after phase two is done.
type stock struct{}

func (stock) ID() string                      { return "stock" }
func (stock) BranchType() protocol.BranchType { return protocol.TypeTCC }
func (stock) Commit(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoCommitted, nil
}
func (stock) Rollback(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoRollbacked, nil
}
