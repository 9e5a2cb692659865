// Package backlog reports the SDK's unfinished work: its amount and age through OpenTelemetry's metrics API, and its
// failures in a bounded number of log lines. It uses the global MeterProvider; without one nothing is collected.
package backlog

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

// Kind says what is unfinished, and so what the remedy is. It is the attribute "kind", whose values are documented.
type Kind string

// The kinds.
const (
	// PhaseTwo are branches whose commit or rollback fails in this process.
	PhaseTwo Kind = "phase-two"
	// SagaLog are sagas that cannot read or write their log.
	SagaLog Kind = "saga-log"
	// SagaReport are sagas whose end the coordinator has not acknowledged.
	SagaReport Kind = "saga-report"
	// SagaCompensation are sagas with a compensation that has failed.
	SagaCompensation Kind = "saga-compensation"
	// SagaUnowned are sagas that no live node runs: none has their code, or a frozen node's lock stops the takeover.
	SagaUnowned Kind = "saga-unowned"
	// Outbox are messages that are due and not sent.
	Outbox Kind = "outbox"
	// OutboxSetAside are messages that the relay has stopped sending.
	OutboxSetAside Kind = "outbox-set-aside"
)

// Sample is the unfinished work of one kind and resource.
type Sample struct {
	Kind Kind
	// Resource has few values, and no credentials: an action, a database, an application.
	Resource string
	Size     int
	// Oldest is when the oldest item began to wait; zero if there is none.
	Oldest time.Time
}

// Source is asked for its samples whenever metrics are collected. It must return when ctx ends.
type Source func(ctx context.Context) []Sample

// The sources share one callback, because two observations with the same attributes would replace each other.
var (
	mu       sync.Mutex
	sources  = map[*Source]bool{}
	register = sync.OnceFunc(registerGauges)
)

// Observe adds a source to the metrics until stop is called.
func Observe(source Source) (stop func()) {
	register()
	mu.Lock()
	defer mu.Unlock()
	sources[&source] = true
	return func() {
		mu.Lock()
		defer mu.Unlock()
		delete(sources, &source)
	}
}

// Collect returns the samples of all sources, one for each kind and resource.
func Collect(ctx context.Context) []Sample {
	mu.Lock()
	all := slices.Collect(maps.Keys(sources))
	mu.Unlock()
	var merged []Sample
	for _, source := range all {
		for _, s := range (*source)(ctx) {
			merged = merge(merged, s)
		}
	}
	return merged
}

func merge(samples []Sample, s Sample) []Sample {
	i := slices.IndexFunc(samples, func(other Sample) bool { return other.Kind == s.Kind && other.Resource == s.Resource })
	if i < 0 {
		return append(samples, s)
	}
	samples[i].Size += s.Size
	samples[i].Oldest = Earlier(samples[i].Oldest, s.Oldest)
	return samples
}

// Earlier returns the earlier of two times, ignoring a zero one.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func registerGauges() {
	meter := otel.Meter("github.com/qiao-tx/qiao")
	size, ofSize := meter.Int64ObservableGauge("qiao.backlog.size", metric.WithUnit("{item}"),
		metric.WithDescription("Unfinished work that keeps failing or is overdue."))
	age, ofAge := meter.Float64ObservableGauge("qiao.backlog.age", metric.WithUnit("s"),
		metric.WithDescription("How long the oldest unfinished work has been failing or overdue."))
	_, ofCallback := meter.RegisterCallback(func(ctx context.Context, o metric.Observer) error {
		for _, s := range Collect(ctx) {
			labels := metric.WithAttributes(attribute.String("kind", string(s.Kind)), attribute.String("resource", s.Resource))
			o.ObserveInt64(size, int64(s.Size), labels)
			o.ObserveFloat64(age, s.age().Seconds(), labels)
		}
		return nil
	}, size, age)
	if err := errors.Join(ofSize, ofAge, ofCallback); err != nil {
		otel.Handle(err)
	}
}

func (s Sample) age() time.Duration {
	if s.Oldest.IsZero() {
		return 0
	}
	return max(time.Since(s.Oldest), 0)
}
