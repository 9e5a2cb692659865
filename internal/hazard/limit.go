package hazard

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Examples is the number of hazards of one kind that are logged per minute, queued
// or displayed in full. Further hazards are only counted. A hazard is a sign that a
// transaction may not be atomic, such as a write after the commit.
const Examples = 5

// Counted is one hazard that represents Count hazards of the same kind.
type Counted struct {
	ext.Hazard
	Count int
}

// Limiter limits the rate of log lines for each kind of hazard. The zero value is ready to use, and is safe for
// concurrent use.
type Limiter struct {
	mu      sync.Mutex
	windows map[ext.HazardKind]window
}

// window counts the lines that were logged for one kind in the current minute, and the hazards since the last line.
type window struct {
	end             time.Time
	lines, unlogged int
}

// Log logs h unless the limit for its kind has been reached. The line's count includes the hazards that were suppressed
// since the previous line.
func (l *Limiter) Log(ctx context.Context, logger *slog.Logger, now time.Time, h Counted, attrs ...any) {
	l.LogFor(ctx, logger, now, h, ext.ClientGo, attrs...)
}

// LogFor is like Log, but words the remedy for the given kind of client.
func (l *Limiter) LogFor(ctx context.Context, logger *slog.Logger, now time.Time, h Counted, client ext.ClientKind, attrs ...any) {
	count := l.admit(now, h)
	if count <= 0 {
		return
	}
	message := "hazard: a transaction may not be atomic"
	switch h.Kind {
	case ext.HazardRefused:
		message = "hazard: a transaction rolls back because it would not have been atomic"
	case ext.HazardUndecided:
		message = "hazard: a statement has answered from a row whose holder may still roll back"
	}
	line := append([]any{"kind", h.Kind, "xid", h.XID, "cause", redact.Text(h.Cause), "remedy", loggedRemedy(h.Kind, client), "count", count}, attrs...)
	optional := []struct{ key, value string }{{"business_key", h.BusinessKey}, {"service", h.Service}, {"call", h.Call}, {"table", h.Table}}
	for _, attr := range optional {
		if attr.value != "" {
			line = append(line, attr.key, attr.value)
		}
	}
	logger.WarnContext(ctx, message, line...)
}

// loggedRemedy returns the remedy for a log line, with a pointer to the error reference.
func loggedRemedy(kind ext.HazardKind, client ext.ClientKind) string {
	remedy := kind.RemedyFor(client)
	if remedy == "" { // an unknown kind has no entry
		return ""
	}
	return errdoc.Hazard(string(kind)).Text(remedy)
}

// admit returns the count to log for h, or 0 if the line must be suppressed.
func (l *Limiter) admit(now time.Time, h Counted) (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.windows == nil {
		l.windows = map[ext.HazardKind]window{}
	}
	w := l.windows[h.Kind]
	if !now.Before(w.end) {
		w.end = now.Add(time.Minute)
		w.lines = 0
	}
	w.unlogged += h.Count
	if w.lines < Examples {
		count = w.unlogged
		w.unlogged = 0
		w.lines++
	}
	l.windows[h.Kind] = w
	return count
}

// Queue holds unsent reports in bounded memory. The zero value is ready to use, and is safe for concurrent use.
type Queue struct {
	mu      sync.Mutex
	reports []Counted
	// unverifiedCalls holds the reports of unverified calls: calls that succeeded
	// although their reply did not list the work of the called service. These
	// reports are sent last, so that they do not delay other reports.
	unverifiedCalls []Counted
}

// Add queues h. If the queue already has Examples reports of that kind, Add only adds h's count to the last of them.
//
// The report of an unverified call is never merged, because it matters only to its own transaction. It is dropped if it
// is a duplicate or too many are queued.
func (q *Queue) Add(h Counted) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if h.Kind == ext.HazardUnverifiedCall {
		same := func(other Counted) bool { return other.XID == h.XID && other.Cause == h.Cause }
		if len(q.unverifiedCalls) < maxQueuedCalls && !slices.ContainsFunc(q.unverifiedCalls, same) {
			q.unverifiedCalls = append(q.unverifiedCalls, h)
		}
		return
	}
	sameKind := 0
	for i := range q.reports {
		if q.reports[i].Kind != h.Kind {
			continue
		}
		sameKind++
		if sameKind == Examples {
			q.reports[i].Count += h.Count
			return
		}
	}
	q.reports = append(q.reports, h)
}

// Take removes and returns all queued reports.
func (q *Queue) Take() (reports []Counted) {
	q.mu.Lock()
	defer q.mu.Unlock()
	reports = append(q.reports, q.unverifiedCalls...)
	q.reports = nil
	q.unverifiedCalls = nil
	return reports
}
