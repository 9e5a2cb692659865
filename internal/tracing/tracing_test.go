package tracing_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

type stock struct{}

func (stock) ID() string                      { return "stock" }
func (stock) BranchType() protocol.BranchType { return protocol.TypeTCC }
func (stock) Commit(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoCommitted, nil
}
func (stock) Rollback(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoRollbacked, nil
}

// traceRecorder is a log handler that records the trace to which each log line belongs. It finds the trace in the same
// way as a handler such as otelslog.
type traceRecorder struct {
	slog.Handler
	byMessage *sync.Map // keyed by the beginning of the log message
}

func (t traceRecorder) Enabled(context.Context, slog.Level) bool { return true }
func (t traceRecorder) Handle(ctx context.Context, r slog.Record) error {
	message, _, _ := strings.Cut(r.Message, ":")
	t.byMessage.Store(message, trace.SpanContextFromContext(ctx).TraceID())
	return nil
}

// A transaction is part of its caller's trace. This includes its requests to the coordinator, its phase two, and its
// log lines.
func TestATransactionInItsCallersTrace(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	otel.SetTracerProvider(provider)
	var lines sync.Map
	c, err := client.Open(t.Context(), client.Config{
		Addresses: []string{servertest.Start(t)}, ApplicationID: "shop", Logger: slog.New(traceRecorder{slog.DiscardHandler, &lines}),
	})
	require.NoError(t, err)
	require.NoError(t, c.RM().RegisterResource(t.Context(), stock{}))

	ctx, caller := provider.Tracer("shop").Start(t.Context(), "POST /orders")
	var x string
	run := func(outcome error) error {
		return c.TM().Run(ctx, tm.Options{Name: "order", BusinessKey: "4711"}, func(ctx context.Context) error {
			x = xid.FromContext(ctx)
			_, err := c.RM().RegisterBranch(ctx, rm.Registration{XID: x, Type: protocol.TypeTCC, ResourceID: "stock"})
			return errors.Join(err, outcome)
		})
	}
	require.NoError(t, run(nil))
	committed := x
	refused := errors.New("sold out")
	require.ErrorIs(t, run(refused), refused)
	require.NoError(t, c.TM().Run(ctx, tm.Options{}, func(context.Context) error { return nil }))
	line, _ := lines.Load("nothing took part in a global transaction")
	assert.Equal(t, caller.SpanContext().TraceID(), line)
	caller.End()
	require.NoError(t, c.Close(t.Context()))

	names := map[string]map[string]codes.Code{committed: {}, x: {}}
	for _, span := range spans.Ended() {
		if span.SpanContext().TraceID() != caller.SpanContext().TraceID() {
			assert.Equal(t, "qiao register resource", span.Name())
			continue
		}
		if span.Name() == "global transaction order" {
			assert.Contains(t, span.Attributes(), attribute.String("qiao.business_key", "4711"))
		}
		for _, a := range span.Attributes() {
			if about := names[a.Value.AsString()]; a.Key == "qiao.xid" && about != nil {
				about[span.Name()] = span.Status().Code
			}
			if span.Name() == "qiao branch commit" && a.Key == "qiao.resource" {
				assert.Equal(t, attribute.StringValue("stock"), a.Value)
			}
		}
	}
	assert.Equal(t, map[string]codes.Code{
		"global transaction order": codes.Unset, "qiao begin": codes.Unset, "qiao register branch": codes.Unset, "qiao commit": codes.Unset, "qiao branch commit": codes.Unset,
	}, names[committed])
	assert.Equal(t, map[string]codes.Code{
		"global transaction order": codes.Error, "qiao begin": codes.Unset, "qiao register branch": codes.Unset, "qiao rollback": codes.Unset, "qiao branch rollback": codes.Unset,
	}, names[x])
}
