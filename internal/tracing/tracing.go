// Package tracing creates the SDK's OpenTelemetry spans. Through [Branches], it also adds the span of a phase-two
// request to the trace in which the branch was registered. It uses the global TracerProvider, and records nothing
// unless the program has set a provider.
package tracing

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/redact"
)

var tracer = otel.Tracer("github.com/qiao-tx/qiao")

// defaultProvider is OpenTelemetry's placeholder provider, which is in place until the program sets a real provider.
// Its spans record nothing but still allocate, so Start skips them.
//
// defaultProvider is nil if a provider was set before this package was initialized, or if the library has renamed the
// type. Start then always starts a span.
var defaultProvider = func() trace.TracerProvider {
	if p := otel.GetTracerProvider(); fmt.Sprintf("%T", p) == "*global.tracerProvider" {
		return p
	}
	return nil
}()

// noSpan is a span that records nothing.
var noSpan = trace.SpanFromContext(context.Background())

// Span attributes. Their names are documented for users.
const (
	xidKey      = attribute.Key("qiao.xid")
	branchKey   = attribute.Key("qiao.branch")
	resourceKey = attribute.Key("qiao.resource")
	businessKey = attribute.Key("qiao.business_key")
)

// Start begins a span. If xid is not empty, it is added as an attribute.
func Start(ctx context.Context, name, xid string) (context.Context, trace.Span) {
	if otel.GetTracerProvider() == defaultProvider && !trace.SpanContextFromContext(ctx).IsValid() {
		return ctx, noSpan
	}
	ctx, span := tracer.Start(ctx, strings.Clone(name)) // the copy keeps name from escaping to the heap
	SetXID(span, xid)
	return ctx, span
}

// SetXID adds an XID to a span, unless the XID is empty.
func SetXID(span trace.Span, xid string) {
	if xid != "" && span.IsRecording() {
		span.SetAttributes(xidKey.String(xid))
	}
}

// SetBusinessKey adds a transaction's business key to a span, unless the key is empty.
func SetBusinessKey(span trace.Span, key string) {
	if key != "" && span.IsRecording() {
		span.SetAttributes(businessKey.String(key))
	}
}

// End ends a span. If err is not nil, the span is marked as failed, with the redacted error message.
func End(span trace.Span, err error) {
	if err != nil && span.IsRecording() {
		span.SetStatus(codes.Error, redact.Text(errdoc.Strip(err.Error())))
	}
	span.End()
}

// maxBranches is the number of recent branches whose traces are remembered.
const maxBranches = 10_000

// Branches remembers the trace in which each recent branch was registered, so that the branch's phase-two request can
// join that trace.
//
// Most phase-two requests arrive soon after the registration, and at the process that registered the branch. The span
// of any other request starts a new trace.
type Branches struct {
	mu    sync.Mutex
	spans map[int64]trace.SpanContext // by branch ID; nil, like ring, until the first registration
	ring  []int64                     // a ring buffer of branch IDs; ring[next] is evicted next
	next  int
}

// Registered records that a branch was registered in the trace of ctx, if that trace is sampled.
func (b *Branches) Registered(ctx context.Context, branch int64) {
	span := trace.SpanContextFromContext(ctx)
	if !span.IsSampled() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.spans == nil {
		b.spans = make(map[int64]trace.SpanContext)
		b.ring = make([]int64, maxBranches)
	}
	delete(b.spans, b.ring[b.next])
	b.ring[b.next] = branch
	b.next = (b.next + 1) % maxBranches
	b.spans[branch] = span
}

// Order begins the span of a phase-two request (an "order" to commit or roll back a branch). The span joins the trace
// of the branch's registration if that trace is known.
func (b *Branches) Order(ctx context.Context, name, xid string, branch int64, resource string) (context.Context, trace.Span) {
	b.mu.Lock()
	registration, known := b.spans[branch]
	b.mu.Unlock()
	if known {
		ctx = trace.ContextWithRemoteSpanContext(ctx, registration)
	}
	ctx, span := Start(ctx, name, xid)
	if span.IsRecording() {
		span.SetAttributes(branchKey.Int64(branch), resourceKey.String(resource))
	}
	return ctx, span
}
