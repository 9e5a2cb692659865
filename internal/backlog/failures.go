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

// Limits on logging. The interval between summaries doubles from firstInterval up to maxInterval. Within each interval,
// up to maxDetails items are logged individually at their first failure.
const (
	firstInterval = 10 * time.Second
	maxInterval   = time.Hour
	maxDetails    = 5
)

// Failures tracks the items of one kind, such as branches or sagas, whose latest attempt has failed. It publishes their
// number and age as metrics. It also logs the failures without flooding the log: the first few individually, and the
// rest in periodic summaries. It is safe for concurrent use.
type Failures struct {
	kind   Kind
	log    *slog.Logger
	expiry time.Duration
	// logOnly keeps the items out of the metrics.
	logOnly bool
	// tracked counts the items, so that Done needs no lock while nothing is failing.
	tracked atomic.Int64

	mu         sync.Mutex
	byResource map[string]*incident
	// stopObserving removes the Failures from the metrics. It is nil while no item is tracked. The package then holds
	// no reference to the Failures, which is why it needs no Close method.
	stopObserving func()
}

// incident holds the failing items of one resource, and the state of their logging.
type incident struct {
	items map[string]item
	// nextSummary is the end of the current interval.
	nextSummary time.Time
	// summaries counts the earlier intervals.
	summaries int
	// loggedInDetail counts the failures of the current interval that were logged individually, and omitted counts the rest.
	loggedInDetail, omitted int
	// loggedIDs names the items of those failures, so that an item that fails and recovers repeatedly is logged only once.
	loggedIDs [maxDetails]string
}

// item holds the times of an item's first and latest failures.
type item struct{ first, last time.Time }

// NewFailures returns an empty Failures. It forgets an item whose latest failure is older than expiry, because another
// process may have finished the item. If expiry is zero, only Done and Clear remove items.
func NewFailures(kind Kind, log *slog.Logger, expiry time.Duration) *Failures {
	return &Failures{kind: kind, log: log, expiry: expiry, byResource: map[string]*incident{}}
}

// NewFailureLog returns a Failures that logs but publishes no metrics, for work that a [Source] already counts. Its
// items do not expire.
func NewFailureLog(kind Kind, log *slog.Logger) *Failures {
	f := NewFailures(kind, log, 0)
	f.logOnly = true
	return f
}

// Failed records a failed attempt at item id, and logs message with args. The line is a warning if it is among the
// first failures of an interval or carries a summary. Otherwise it is logged at debug level. Row values are redacted
// from errors in args.
func (f *Failures) Failed(ctx context.Context, resource, id, message string, args ...any) {
	level, summary := f.record(resource, id, time.Now())
	if !f.log.Enabled(ctx, level) {
		return
	}
	args = slices.Concat(args, summary)
	for i, arg := range args {
		switch arg := arg.(type) {
		case error:
			args[i] = redact.Error(arg)
		case string:
			if i > 0 && args[i-1] == "error" { // an error may be passed as a string, because a saga's log stores only its text
				args[i] = redact.Text(arg)
			}
		}
	}
	f.log.Log(ctx, level, message, args...)
}

// record notes a failure. It returns the log level for it, and the attributes of a summary if one is due.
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
	case !known && in.loggedInDetail < maxDetails && !slices.Contains(in.loggedIDs[:in.loggedInDetail], id):
		in.loggedIDs[in.loggedInDetail] = id
		in.loggedInDetail++
		return slog.LevelWarn, nil
	}
	in.omitted++
	return slog.LevelDebug, nil
}

// isOver reports whether the incident has ended, so that the next failure begins a new one. An incident without items
// lasts until the end of its interval, so that a flapping resource is not logged more often.
func (in *incident) isOver(now time.Time) bool {
	return len(in.items) == 0 && !now.Before(in.nextSummary)
}

// summarize begins the next interval, and returns the attributes that describe the incident.
func (in *incident) summarize(now time.Time) []any {
	summary := []any{"failing", len(in.items), "for", now.Sub(in.oldest()).Round(time.Second), "omitted", in.omitted}
	in.summaries++
	in.nextSummary = now.Add(backoff.Delay(in.summaries, firstInterval, maxInterval))
	in.loggedInDetail = 0
	in.omitted = 0
	return summary
}

func (in *incident) oldest() (first time.Time) {
	for _, it := range in.items {
		first = Earlier(first, it.first)
	}
	return first
}

// expire removes the items of an incident whose latest failure is older than f.expiry. The caller holds mu.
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

// Done records that an item needs no more attempts. If it was the last item of an incident that has had a summary, Done
// logs that the incident has ended.
func (f *Failures) Done(ctx context.Context, resource, id string) {
	if !f.Empty() && f.remove(resource, id) {
		f.log.InfoContext(ctx, "the failures have ended", "kind", f.kind, "resource", resource)
	}
}

// remove forgets an item, and reports whether that has ended an incident that has had a summary.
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

// Clear forgets all items, for example when the component that retries them is closed.
func (f *Failures) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.byResource)
	f.tracked.Store(0)
	f.stopIfEmpty()
}

// stopIfEmpty removes f from the metrics if no item is tracked. The caller holds mu.
func (f *Failures) stopIfEmpty() {
	if f.tracked.Load() == 0 && f.stopObserving != nil {
		f.stopObserving()
		f.stopObserving = nil
	}
}

// samples is the Source through which f publishes its metrics.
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
