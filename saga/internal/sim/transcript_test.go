package sim

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// transcript records the events of a world. It is safe for concurrent use.
type transcript struct {
	mu    sync.Mutex
	began time.Time
	lines []line
	// seen counts how often each situation has occurred, to show that the worlds exercise the engine.
	seen map[string]int
	// invariant names the first invariant that was violated, and violation describes how.
	invariant, violation string
}

type line struct {
	at        time.Duration
	who, text string
	// logged is set if the line comes from a replica's logger. These lines contain random ids, and their order within
	// an instant is arbitrary.
	logged bool
}

func newTranscript() *transcript { return &transcript{began: time.Now(), seen: map[string]int{}} }

func (t *transcript) note(who any, format string, args ...any) {
	t.add(line{who: fmt.Sprint(who), text: fmt.Sprintf(format, args...)})
}

func (t *transcript) add(l line) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.invariant == "" {
		l.at = time.Since(t.began)
		t.lines = append(t.lines, l)
	}
}

func (t *transcript) saw(situation string) { t.seen[situation]++ }

// violate records the violation of an invariant, which ends the transcript.
func (t *transcript) violate(invariant, how string) {
	t.note("VIOLATION", "%s: %s", invariant, how)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.invariant == "" {
		t.invariant = invariant
		t.violation = how
	}
}

func (t *transcript) length() time.Duration { return t.lines[len(t.lines)-1].at }

// trace returns the lines of the transcript that the seed determines, which excludes the lines from loggers.
func (t *transcript) trace() []line {
	return slices.DeleteFunc(slices.Clone(t.lines), func(l line) bool { return l.logged })
}

func (t *transcript) String() string {
	var b strings.Builder
	for _, l := range t.lines {
		fmt.Fprintf(&b, "%18s  %-11s %s\n", span(l.at), l.who, l.text)
	}
	return b.String()
}

func span(d time.Duration) string {
	return fmt.Sprintf("%dd %s", d/day, time.Time{}.Add(d%day).Format("15:04:05.000"))
}

var randomID = regexp.MustCompile(`[0-9a-f]{18,}`)

// maxRepeats is how often in a minute a process may log the same message about the same saga. It also applies to a
// message that names no saga.
const maxRepeats = 10

// logLines is the slog.Handler of a process, at the default level.
type logLines struct {
	p      *process
	mu     sync.Mutex
	recent map[string][]time.Time
}

func (l *logLines) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo && !l.p.dead()
}

func (l *logLines) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l *logLines) WithGroup(string) slog.Handler      { return l }

func (l *logLines) Handle(_ context.Context, r slog.Record) error {
	w := l.p.world
	text := r.Level.String() + " " + r.Message
	subject := r.Message
	for a := range r.Attrs {
		text += " " + a.String()
		if a.Key == "saga" || a.Key == "xid" || a.Key == "for" && a.Value.Kind() == slog.KindString { // "for" names a saga, or is a duration
			subject += a.String()
		}
	}
	w.add(line{who: l.p.name, text: text, logged: true})
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.recent == nil {
		l.recent = map[string][]time.Time{}
	}
	times := slices.DeleteFunc(l.recent[subject], func(t time.Time) bool { return time.Since(t) > time.Minute })
	l.recent[subject] = append(times, r.Time)
	if len(times) == maxRepeats {
		w.post(named(r.Message), func() { w.fail("log lines", "%v logs %q more than %d times a minute", l.p, r.Message, maxRepeats) })
	}
	return nil
}
