// Package hazards counts and logs the hazards that one node learns of, and keeps recent examples in memory. A hazard is
// a sign that a transaction may not be atomic, such as a write after the commit.
//
// The coordinator and the gateway add hazards to a [Recorder]. The metrics and "qiao doctor" read them from there.
package hazards

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
)

const (
	// activeFor is how long a kind of hazard counts as active after its latest occurrence. It equals the time range of
	// the Prometheus alert QiaoHazard.
	activeFor = time.Hour
	// exampleRetention is how long an example of a hazard is kept.
	exampleRetention = 24 * time.Hour

	// maxNameLength is the length to which an application's name and an unknown kind are clipped.
	maxNameLength = 100
)

// Recorder collects the hazards of one node. It belongs to the node rather than to the coordinator, because a cluster
// node replaces its coordinator with each term as leader. It is safe for concurrent use.
type Recorder struct {
	log        *slog.Logger
	now        func() time.Time
	logLimiter hazard.Limiter
	// observer is set by Observe, and may be nil.
	observer func(application string, h ext.Hazard)
	// clientKindOf is set by WordRemediesFor, and may be nil.
	clientKindOf func(application string) ext.ClientKind

	mu     sync.Mutex
	totals map[ext.HazardKind]uint64
	// recent has one entry for each kind of hazard, sorted by kind.
	recent []operator.Hazards
}

// New returns an empty Recorder.
func New(log *slog.Logger, now func() time.Time) *Recorder {
	return &Recorder{log: log, now: now, totals: map[ext.HazardKind]uint64{}}
}

// Observe makes Add pass each hazard to f, which must not block. Call it before the first Add.
func (r *Recorder) Observe(f func(application string, h ext.Hazard)) { r.observer = f }

// WordRemediesFor makes the Recorder phrase each remedy for the kind of client, such as Go or Java, that the
// application uses. f returns that kind. Call it before the first Add.
func (r *Recorder) WordRemediesFor(f func(application string) ext.ClientKind) { r.clientKindOf = f }

// remedyClientKind returns the kind of client used by the service that must apply the remedy for h.
func (r *Recorder) remedyClientKind(application string, h ext.Hazard) ext.ClientKind {
	if r.clientKindOf == nil {
		return ""
	}
	if h.Kind == ext.HazardLateWrite { // The fix belongs in the service that wrote, not in the initiator.
		application = cmp.Or(h.Service, application)
	}
	return r.clientKindOf(application)
}

// Add records count hazards, of which h is an example.
func (r *Recorder) Add(application string, h ext.Hazard, count int) {
	if h.Kind.Remedy() == "" {
		// Map unknown kinds to HazardOther, so that clients cannot create new label values in the metric.
		h.Cause = clip.Ellipsis(string(h.Kind), maxNameLength) + ": " + h.Cause
		h.Kind = ext.HazardOther
	}
	h = hazard.Clip(h)
	application = clip.Ellipsis(application, maxNameLength)
	now := r.now().UTC()
	// An unverified call is a call to another service that succeeded, but whose
	// reply did not list the work done for it. Healthy systems with Java services
	// report such calls all the time. So these are counted and passed to the
	// observer, which shows them in the transaction's timeline, but they are not
	// logged or listed.
	timelineOnly := h.Kind == ext.HazardUnverifiedCall
	var client ext.ClientKind
	if !timelineOnly {
		client = r.remedyClientKind(application, h)
		r.logLimiter.LogFor(context.Background(), r.log, now, hazard.Counted{Hazard: h, Count: count}, client, "application", application)
	}
	if r.observer != nil {
		r.observer(application, h)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(now)
	r.totals[h.Kind] += uint64(count)
	if timelineOnly {
		return
	}
	r.recent = Merge(r.recent, operator.Hazards{
		Kind: string(h.Kind), Count: uint64(count), Since: now, Remedy: h.Kind.RemedyFor(client), Client: string(client),
		Examples: []operator.Hazard{{
			At: now, Application: application, XID: h.XID, Cause: h.Cause,
			HazardSubject: operator.HazardSubject{Key: h.BusinessKey, Service: h.Service, Call: h.Call, Table: h.Table, Branch: h.Branch},
		}},
	})
}

// Total returns the number of hazards of a kind since the Recorder was created.
func (r *Recorder) Total(kind ext.HazardKind) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.totals[kind]
}

// Recent returns the hazards of the last day, sorted by kind.
func (r *Recorder) Recent() []operator.Hazards {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(r.now())
	return Merge(nil, r.recent...)
}

// expire updates the Active flags, and drops examples that are older than exampleRetention. The caller must hold r.mu.
func (r *Recorder) expire(now time.Time) {
	for i := range r.recent {
		h := &r.recent[i]
		latest := h.Examples[0].At // The examples are sorted newest first.
		// An advisory kind can also occur in a correct program, so it never counts
		// as active.
		h.Active = now.Sub(latest) < activeFor && !ext.HazardKind(h.Kind).Advisory()
		h.Examples = slices.DeleteFunc(h.Examples, func(e operator.Hazard) bool { return now.Sub(e.At) >= exampleRetention })
	}
	r.recent = slices.DeleteFunc(r.recent, func(h operator.Hazards) bool { return len(h.Examples) == 0 })
}

// Merge adds copies of the entries in more to all, and returns the result as append does. all must be sorted by kind,
// and stays sorted. Entries of the same kind are combined: their counts are summed, and the newest examples are kept.
func Merge(all []operator.Hazards, more ...operator.Hazards) []operator.Hazards {
	for _, h := range more {
		i, found := slices.BinarySearchFunc(all, h.Kind, func(h operator.Hazards, kind string) int { return cmp.Compare(h.Kind, kind) })
		if !found {
			all = slices.Insert(all, i, operator.Hazards{
				Kind: h.Kind, Since: h.Since, Harmless: ext.HazardKind(h.Kind).Harmless(), Remedy: h.Remedy, Client: h.Client,
			})
		}
		sum := &all[i]
		if sum.Client != h.Client {
			client := ext.ClientKind(sum.Client).With(ext.ClientKind(h.Client))
			sum.Client = string(client)
			// Keep the old remedy if the kind is unknown here. It may come from a newer node.
			sum.Remedy = cmp.Or(ext.HazardKind(h.Kind).RemedyFor(client), sum.Remedy)
		}
		sum.Count += h.Count
		sum.Active = sum.Active || h.Active
		if h.Since.Before(sum.Since) {
			sum.Since = h.Since
		}
		examples := slices.Concat(h.Examples, sum.Examples)
		slices.SortStableFunc(examples, func(a, b operator.Hazard) int { return b.At.Compare(a.At) })
		sum.Examples = examples[:min(len(examples), hazard.Examples)]
	}
	return all
}
