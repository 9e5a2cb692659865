// Package hazards counts and logs the hazards that one node learns of, and keeps recent examples in memory.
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
	// activeFor equals the range of the alert QiaoHazard.
	activeFor = time.Hour
	keptFor   = 24 * time.Hour

	maxName = 100
)

// Recorder belongs to a node rather than to its coordinator, which ends with a leadership. It is safe for concurrent use.
type Recorder struct {
	log   *slog.Logger
	now   func() time.Time
	limit hazard.Limiter
	// observer may be nil.
	observer func(application string, h ext.Hazard)
	// clientKindOf may be nil.
	clientKindOf func(application string) ext.ClientKind

	mu     sync.Mutex
	totals map[ext.HazardKind]uint64
	recent []operator.Hazards
}

// New returns an empty Recorder.
func New(log *slog.Logger, now func() time.Time) *Recorder {
	return &Recorder{log: log, now: now, totals: map[ext.HazardKind]uint64{}}
}

// Observe passes each example on to f, which must not block. Call it before the first Add.
func (r *Recorder) Observe(f func(application string, h ext.Hazard)) { r.observer = f }

// WordRemediesFor makes remedies use the terms of the kind of client that f returns for an application. Call it before
// the first Add.
func (r *Recorder) WordRemediesFor(f func(application string) ext.ClientKind) { r.clientKindOf = f }

// addressee returns the kind of client of the service that has to act on the remedy.
func (r *Recorder) addressee(application string, h ext.Hazard) ext.ClientKind {
	if r.clientKindOf == nil {
		return ""
	}
	if h.Kind == ext.HazardLateWrite { // the writer has to change, not the initiator
		application = cmp.Or(h.Service, application)
	}
	return r.clientKindOf(application)
}

// Add records count hazards, of which h is an example.
func (r *Recorder) Add(application string, h ext.Hazard, count int) {
	if h.Kind.Remedy() == "" { // clients must not be able to add labels to the metric
		h.Kind, h.Cause = ext.HazardOther, clip.Ellipsis(string(h.Kind), maxName)+": "+h.Cause
	}
	h, application = hazard.Clip(h), clip.Ellipsis(application, maxName)
	now := r.now().UTC()
	timelineOnly := h.Kind == ext.HazardUnverifiedCall // healthy systems with Java services report these all the time
	var client ext.ClientKind
	if !timelineOnly {
		client = r.addressee(application, h)
		r.limit.LogFor(context.Background(), r.log, now, hazard.Counted{Hazard: h, Count: count}, client, "application", application)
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

// Total counts the hazards of a kind since the start.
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

func (r *Recorder) expire(now time.Time) {
	for i := range r.recent {
		h := &r.recent[i]
		h.Active = now.Sub(h.Examples[0].At) < activeFor && !ext.HazardKind(h.Kind).Advisory()
		h.Examples = slices.DeleteFunc(h.Examples, func(e operator.Hazard) bool { return now.Sub(e.At) >= keptFor })
	}
	r.recent = slices.DeleteFunc(r.recent, func(h operator.Hazards) bool { return len(h.Examples) == 0 })
}

// Merge adds copies of more to all, which is sorted by kind, and returns the result as append does.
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
			sum.Remedy = cmp.Or(ext.HazardKind(h.Kind).RemedyFor(client), sum.Remedy) // a newer node may know more kinds
		}
		sum.Count, sum.Active = sum.Count+h.Count, sum.Active || h.Active
		if h.Since.Before(sum.Since) {
			sum.Since = h.Since
		}
		examples := slices.Concat(h.Examples, sum.Examples)
		slices.SortStableFunc(examples, func(a, b operator.Hazard) int { return b.At.Compare(a.At) })
		sum.Examples = examples[:min(len(examples), hazard.Examples)]
	}
	return all
}
