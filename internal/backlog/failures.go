package backlog

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/redact"
)

// Summaries follow each other at growing intervals. In each interval, a few items are logged at their first failure.
const (
	firstInterval = 10 * time.Second
	lastInterval  = time.Hour
	maxDetails    = 5
)

// Failures tracks the items of one kind whose latest attempt has failed. It may be used concurrently.
type Failures struct {
	kind   Kind
	log    *slog.Logger
	expiry time.Duration
	// logOnly keeps the items out of the metrics.
	logOnly bool
	// tracked counts the items, so that a success takes no lock while nothing fails.
	tracked atomic.Int64

	mu         sync.Mutex
	byResource map[string]*incident
	// stopObserving is nil while no item is tracked. Then nothing refers to the Failures, and it needs no Close.
	stopObserving func()
}

// incident are the failures of one resource.
type incident struct {
	items map[string]item
	// nextSummary ends the present interval; summaries counts the earlier ones.
	nextSummary time.Time
	summaries   int
	// details and omitted count the failures of the present interval that were logged, and those that were not.
	details, omitted int
}

type item struct{ first, last time.Time }

// NewFailures returns a Failures. It forgets an item that has not failed for the time of expiry, because another
// process may have finished it. With an expiry of zero only Done and Clear remove items.
func NewFailures(kind Kind, log *slog.Logger, expiry time.Duration) *Failures {
	return &Failures{kind: kind, log: log, expiry: expiry, byResource: map[string]*incident{}}
}

// NewFailureLog returns a Failures that only logs, for work that a Source counts already. Its items do not expire.
func NewFailureLog(kind Kind, log *slog.Logger) *Failures {
	f := NewFailures(kind, log, 0)
	f.logOnly = true
	return f
}

// Failed records a failed attempt. It logs the message with args as a warning, as part of a summary, or at debug level.
// Errors among args are logged without the values of rows.
func (f *Failures) Failed(ctx context.Context, resource, id, message string, args ...any) {
	level, summary := f.record(resource, id, time.Now())
	if !f.log.Enabled(ctx, level) {
		return
	}
	args = slices.Concat(args, summary)
	for i, arg := range args {
		if err, ok := arg.(error); ok {
			args[i] = redact.Error(err)
		} else if text, ok := arg.(string); ok && i > 0 && args[i-1] == "error" { // a saga's log stores only the text
			args[i] = redact.Text(text)
		}
	}
	f.log.Log(ctx, level, message, args...)
}

func (f *Failures) record(resource, id string, now time.Time) (level slog.Level, summary []any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopObserving == nil && !f.logOnly {
		f.stopObserving = Observe(f.samples)
	}
	in := f.byResource[resource]
	if in != nil && !now.Before(in.nextSummary) {
		f.expire(in, now)
	}
	if in == nil || in.isOver(now) {
		in = &incident{items: map[string]item{}, nextSummary: now.Add(firstInterval)}
		f.byResource[resource] = in
	}
	it, known := in.items[id]
	if !known {
		it.first = now
		f.tracked.Add(1)
	}
	it.last = now
	in.items[id] = it
	switch {
	case !now.Before(in.nextSummary):
		return slog.LevelWarn, in.summarize(now)
	case !known && in.details < maxDetails:
		in.details++
		return slog.LevelWarn, nil
	}
	in.omitted++
	return slog.LevelDebug, nil
}

// isOver reports whether the next failure begins a new incident. One that flaps is not logged more often for that.
func (in *incident) isOver(now time.Time) bool {
	return len(in.items) == 0 && !now.Before(in.nextSummary)
}

// summarize begins the next interval, and returns the attributes that describe the incident.
func (in *incident) summarize(now time.Time) []any {
	summary := []any{"failing", len(in.items), "for", now.Sub(in.oldest()).Round(time.Second), "omitted", in.omitted}
	in.summaries++
	in.nextSummary = now.Add(backoff.Delay(in.summaries, firstInterval, lastInterval))
	in.details = 0
	in.omitted = 0
	return summary
}

func (in *incident) oldest() (first time.Time) {
	for _, it := range in.items {
		first = Earlier(first, it.first)
	}
	return first
}

func (f *Failures) expire(in *incident, now time.Time) {
	if f.expiry == 0 {
		return
	}
	before := len(in.items)
	maps.DeleteFunc(in.items, func(_ string, it item) bool { return now.Sub(it.last) > f.expiry })
	f.tracked.Add(int64(len(in.items) - before))
}

// Empty reports whether no item is failing.
func (f *Failures) Empty() bool { return f.tracked.Load() == 0 }

// Done records that an item needs no more attempts. It logs the end of an incident that has had a summary.
func (f *Failures) Done(ctx context.Context, resource, id string) {
	if !f.Empty() && f.remove(resource, id) {
		f.log.InfoContext(ctx, "the failures have ended", "kind", f.kind, "resource", resource)
	}
}

func (f *Failures) remove(resource, id string) (ended bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	in := f.byResource[resource]
	if in == nil {
		return false
	}
	if _, known := in.items[id]; !known {
		return false
	}
	delete(in.items, id)
	f.tracked.Add(-1)
	f.stopIfEmpty()
	if len(in.items) > 0 || in.summaries == 0 {
		return false
	}
	delete(f.byResource, resource)
	return true
}

// Items lists the failing items of a resource.
func (f *Failures) Items(resource string) (ids []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if in := f.byResource[resource]; in != nil {
		for id := range in.items {
			ids = append(ids, id)
		}
	}
	return ids
}

// Clear forgets all items, as when their owner closes.
func (f *Failures) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.byResource)
	f.tracked.Store(0)
	f.stopIfEmpty()
}

func (f *Failures) stopIfEmpty() {
	if f.tracked.Load() == 0 && f.stopObserving != nil {
		f.stopObserving()
		f.stopObserving = nil
	}
}

func (f *Failures) samples(context.Context) (all []Sample) {
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for resource, in := range f.byResource {
		f.expire(in, now)
		if len(in.items) > 0 {
			all = append(all, Sample{Kind: f.kind, Resource: resource, Size: len(in.items), Oldest: in.oldest()})
		}
	}
	f.stopIfEmpty()
	return all
}
