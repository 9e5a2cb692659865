package history

import (
	"cmp"
	"encoding/json"
	"strconv"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// This file collects the events for the timelines of transactions, such as the
// decision and each attempt of phase two. The events are derived from each Batch
// (one atomic write to the store), and gathered in memory in the transaction's
// "trace".
//
// A trace is stored as a "fragment" of the timeline. If the transaction ends
// quickly, the fragment is stored with its record, the summary of the finished
// transaction. Otherwise it is queued as a "loose" fragment, which a search later
// joins to the record by XID. Operators' actions, retries, and hazards (signs that a
// transaction may not be atomic) are always loose.
//
// A trace is "notable" if its transaction is anything but a clean commit. A busy
// server discards most of the other traces.

const (
	// maxTraces is the maximum number of transactions whose events are buffered in memory.
	maxTraces = 50_000
	// cleanPerSecond limits how many clean commits (those without any failure or hazard) get a timeline each second. A
	// timeline costs several times as much as a record.
	cleanPerSecond = 100
)

var tracePool = sync.Pool{New: func() any { return new(trace) }}

// newTrace returns an empty trace from the pool. If the transaction has already been decided, the trace is notable: it
// continues an earlier trace, so the transaction has taken long or was interrupted.
func newTrace(before *storage.State, b *storage.Batch) *trace {
	t := tracePool.Get().(*trace)
	t.since = b.At
	t.notable = before.Global.Status != protocol.StatusBegin
	return t
}

// release returns the trace to the pool.
func (t *trace) release() {
	clear(t.events)
	t.events = t.events[:0]
	t.labels = ""
	tracePool.Put(t)
}

// Progressed implements storage.ProgressObserver. It adds the events of b, a Batch that does not end its transaction,
// to that transaction's trace.
func (h *History) Progressed(before *storage.State, b *storage.Batch) {
	h.recordActions(b.Notes)
	h.recordRetry(before, b)
	if !mayHaveEvents(before, b) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.traces[b.XID]
	if t == nil {
		if len(h.traces) >= maxTraces {
			return
		}
		t = newTrace(before, b)
		h.traces[b.XID] = t
	}
	t.notable = t.notable || isNotable(before, b)
	t.observe(before, b)
}

// takeTrace removes and returns the trace of the transaction that b ends, or returns a new trace if there is none. The
// caller must hold h.mu.
func (h *History) takeTrace(before *storage.State, b *storage.Batch) *trace {
	t := h.traces[b.XID]
	if t == nil {
		t = newTrace(before, b)
	}
	delete(h.traces, b.XID)
	t.notable = t.notable || isNotable(before, b)
	return t
}

// shouldKeepTimeline reports whether to store the timeline of a finished transaction. Notable traces are kept, and clean commits
// only up to cleanPerSecond. Records take priority: no timeline is kept while the queue is half full, and none of a
// clean commit once the archive is a quarter full. The caller must hold h.mu.
func (h *History) shouldKeepTimeline(t *trace, ended int64) bool {
	if h.queued >= h.maxQueue/2 {
		return false
	}
	if t.notable {
		return true
	}
	// End times arrive slightly out of order, so a time in the previous second does not restart the count.
	second := ended / 1000
	if second != h.cleanSecond && second != h.cleanSecond-1 {
		h.cleanSecond = second
		h.cleanCount = 0
	}
	h.cleanCount++
	return h.cleanCount <= cleanPerSecond && h.stats.Bytes < h.cfg.MaxBytes/4
}

// spillTraces queues the traces that are older than one flush interval as loose fragments, because this process may
// never see their transactions end. If all is true, it queues every trace.
func (h *History) spillTraces(all bool) {
	now := time.Now().UnixMilli()
	old := map[string]*trace{}
	h.mu.Lock()
	for xid, t := range h.traces {
		age := now - t.since
		age = max(age, -age) // A trace whose time is in the future must be spilled too.
		if all || age >= flushEvery.Milliseconds() {
			old[xid] = t
			delete(h.traces, xid)
		}
	}
	h.mu.Unlock()
	for xid, t := range old {
		if len(t.events) > 0 {
			h.queueFragment(t.encode(xid), t.since, h.maxQueue/2)
		}
		t.release()
	}
}

// queueFragment queues f as a loose fragment, which is stored separately from its transaction's record. It drops f if
// the queue already holds limit bytes.
func (h *History) queueFragment(f record, at int64, limit int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.queued < limit {
		c := h.chunkFor(classLoose, at)
		h.appendTo(c, &f)
		c.noteAppended(1, at, at)
	}
}

// recordActions adds operators' actions to the timelines of their transactions. It takes them from the audit records
// among notes, because nothing else in a Batch describes them.
func (h *History) recordActions(notes []storage.Note) {
	for _, n := range notes {
		if n.Kind != storage.NoteAudit {
			continue
		}
		var r operator.Record
		if json.Unmarshal([]byte(n.Value), &r) != nil || r.XID == "" {
			continue
		}
		e := entry{
			kind: operator.EventOperator, at: r.At.UnixMilli(), branch: r.Branch, subject: string(r.Kind),
			detail: protocol.Truncate(string(r.Kind)+" ("+cmp.Or(r.Who, r.From)+"): "+r.Reason, maxDetailLength),
		}
		h.queueFragment(newFragment(r.XID, []entry{e}), e.at, h.maxQueue)
	}
}

// recordRetry checks whether b begins a transaction that retries an earlier one. If
// so, it adds the new XID to the earlier transaction's timeline.
func (h *History) recordRetry(before *storage.State, b *storage.Batch) {
	if before.Exists() || b.Global == nil {
		return
	}
	if earlier := b.Global.Labels.Get(storage.LabelRetryOf); earlier != "" {
		e := entry{kind: kindRetried, at: b.Global.BeganAt, subject: b.XID}
		h.queueFragment(newFragment(earlier, []entry{e}), e.at, h.maxQueue/2)
	}
}

// Hazard adds a hazard to the timeline of its transaction, which may already have ended. It does not block.
func (h *History) Hazard(application string, hazard ext.Hazard) {
	if hazard.XID == "" {
		return
	}
	extra := storage.Labels("").With(extraService, hazard.Service).With(extraCall, hazard.Call)
	if hazard.Branch != 0 {
		extra = extra.With(extraBranch, strconv.FormatInt(hazard.Branch, 10))
	}
	e := entry{
		kind: kindHazard, at: time.Now().UnixMilli(), service: protocol.Truncate(application, maxNameLength),
		subject: string(hazard.Kind), tables: hazard.Table, extra: string(extra), detail: protocol.Truncate(hazard.Cause, maxDetailLength),
	}
	// An unverified call is a call whose reply did not list the work done for it.
	// That is routine for calls to Java services, so only a limited number are
	// recorded.
	if hazard.Kind == ext.HazardUnverifiedCall && !h.unverifiedCalls.admit(e.at) {
		return
	}
	h.queueFragment(newFragment(hazard.XID, []entry{e}), e.at, h.maxQueue/2)
	h.mu.Lock()
	defer h.mu.Unlock()
	if t := h.traces[hazard.XID]; t != nil {
		t.notable = true
	} else if len(h.traces) < maxTraces { // The decision may come soon. Make sure that its timeline is kept.
		h.traces[hazard.XID] = &trace{since: e.at, notable: true}
	}
}
