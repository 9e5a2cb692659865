// Package tracing creates the SDK's OpenTelemetry spans, and links a phase-two request to the trace of its branch. It
// uses the global TracerProvider; without one nothing is recorded.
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

// placeholder is the provider that OpenTelemetry has until a program sets one. Its spans record nothing, but are allocated.
// It is nil if one was set earlier, or if the library has renamed the type, and then every span is started.
var placeholder = func() trace.TracerProvider {
	if p := otel.GetTracerProvider(); fmt.Sprintf("%T", p) == "*global.tracerProvider" {
		return p
	}
	return nil
}()

// noSpan records nothing.
var noSpan = trace.SpanFromContext(context.Background())

// Attributes. Their names are documented.
const (
	xidKey      = attribute.Key("qiao.xid")
	branchKey   = attribute.Key("qiao.branch")
	resourceKey = attribute.Key("qiao.resource")
	businessKey = attribute.Key("qiao.business_key")
)

// Start begins a span, about the transaction x unless that is empty.
func Start(ctx context.Context, name, x string) (context.Context, trace.Span) {
	if otel.GetTracerProvider() == placeholder && !trace.SpanContextFromContext(ctx).IsValid() {
		return ctx, noSpan
	}
	ctx, span := tracer.Start(ctx, strings.Clone(name)) // so that the caller's name can stay on its stack
	SetXID(span, x)
	return ctx, span
}

// SetXID says which transaction a span is about.
func SetXID(span trace.Span, x string) {
	if x != "" && span.IsRecording() {
		span.SetAttributes(xidKey.String(x))
	}
}

// SetBusinessKey adds a transaction's business key to a span, if it has one.
func SetBusinessKey(span trace.Span, key string) {
	if key != "" && span.IsRecording() {
		span.SetAttributes(businessKey.String(key))
	}
}

// End ends a span; err, which may be nil, is why what it stands for failed.
func End(span trace.Span, err error) {
	if err != nil && span.IsRecording() {
		span.SetStatus(codes.Error, redact.Text(errdoc.Strip(err.Error())))
	}
	span.End()
}

// maxBranches bounds what Branches remembers.
const maxBranches = 10_000

// Branches remembers in which traces branches were registered. Most phase-two requests come to the process that has
// registered the branch, soon after; the spans of others begin traces of their own.
type Branches struct {
	mu     sync.Mutex
	spans  map[int64]trace.SpanContext // nil, as oldest, before the first
	oldest []int64                     // a ring: the branch that is forgotten next is at next
	next   int
}

// Registered notes the trace of ctx for a branch.
func (b *Branches) Registered(ctx context.Context, branch int64) {
	span := trace.SpanContextFromContext(ctx)
	if !span.IsSampled() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.spans == nil {
		b.spans, b.oldest = make(map[int64]trace.SpanContext), make([]int64, maxBranches)
	}
	delete(b.spans, b.oldest[b.next])
	b.oldest[b.next] = branch
	b.next = (b.next + 1) % maxBranches
	b.spans[branch] = span
}

// Order begins the span of a phase-two request, in the branch's trace if that is known.
func (b *Branches) Order(ctx context.Context, name, x string, branch int64, resource string) (context.Context, trace.Span) {
	b.mu.Lock()
	span, known := b.spans[branch]
	b.mu.Unlock()
	if known {
		ctx = trace.ContextWithRemoteSpanContext(ctx, span)
	}
	ctx, order := Start(ctx, name, x)
	if order.IsRecording() {
		order.SetAttributes(branchKey.Int64(branch), resourceKey.String(resource))
	}
	return ctx, order
}
