// Package backlog reports work that the SDK has not been able to finish, such as failing phase-two requests or unsent
// outbox messages. It publishes the amount and age of that work through OpenTelemetry's global MeterProvider; without a
// provider, nothing is collected.
//
// Code that retries work uses [Failures], which also limits how many failures are logged. Code that can count its own
// backlog registers a [Source] with [Observe].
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

// Kind is the type of unfinished work, which determines the remedy. It is published as the metric attribute "kind",
// whose values are documented for users.
type Kind string

// The kinds of unfinished work.
const (
	// PhaseTwo counts branches whose commit or rollback keeps failing in this process.
	PhaseTwo Kind = "phase-two"
	// SagaLog counts sagas that cannot read or write their log.
	SagaLog Kind = "saga-log"
	// SagaReport counts sagas whose end the coordinator has not acknowledged.
	SagaReport Kind = "saga-report"
	// SagaCompensation counts sagas with a failed compensation.
	SagaCompensation Kind = "saga-compensation"
	// SagaUnowned counts sagas that no live node is running. Either no node has their code, or a lock held by a frozen
	// node prevents the takeover.
	SagaUnowned Kind = "saga-unowned"
	// Outbox counts messages that are due but have not been sent.
	Outbox Kind = "outbox"
	// OutboxSetAside counts messages that the relay has stopped sending.
	OutboxSetAside Kind = "outbox-set-aside"
)

// Sample measures the unfinished work of one kind and resource.
type Sample struct {
	Kind Kind
	// Resource names an action, a database or an application. It becomes a metric attribute, so it must have few
	// distinct values and contain no credentials.
	Resource string
	Size     int
	// Oldest is when the oldest item began to wait; zero if there is none.
	Oldest time.Time
}

// Source is a callback that returns the current samples whenever metrics are collected. It must return when ctx ends.
type Source func(ctx context.Context) []Sample

// The sources share one callback, because two observations with the same attributes would replace each other.
var (
	mu           sync.Mutex
	sources      = map[*Source]bool{}
	registerOnce = sync.OnceFunc(registerGauges)
)

// Observe adds a source to the metrics until stop is called.
func Observe(source Source) (stop func()) {
	registerOnce()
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
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

func registerGauges() {
	meter := otel.Meter("github.com/qiao-tx/qiao")
	size, sizeErr := meter.Int64ObservableGauge("qiao.backlog.size", metric.WithUnit("{item}"),
		metric.WithDescription("Unfinished work that keeps failing or is overdue."))
	age, ageErr := meter.Float64ObservableGauge("qiao.backlog.age", metric.WithUnit("s"),
		metric.WithDescription("How long the oldest unfinished work has been failing or overdue."))
	_, callbackErr := meter.RegisterCallback(func(ctx context.Context, o metric.Observer) error {
		for _, s := range Collect(ctx) {
			labels := metric.WithAttributes(attribute.String("kind", string(s.Kind)), attribute.String("resource", s.Resource))
			o.ObserveInt64(size, int64(s.Size), labels)
			o.ObserveFloat64(age, s.age().Seconds(), labels)
		}
		return nil
	}, size, age)
	if err := errors.Join(sizeErr, ageErr, callbackErr); err != nil {
		otel.Handle(err)
	}
}

func (s Sample) age() time.Duration {
	if s.Oldest.IsZero() {
		return 0
	}
	return max(time.Since(s.Oldest), 0)
}
