package coordinator

import (
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// Alarm rate-limits the log messages about a lasting condition: the first is allowed at once, later ones at growing
// intervals. A condition that flaps is not logged more often.
type Alarm struct {
	// active is set from a logged warning until End.
	on bool
	// nextAllowed is the earliest time for the next warning.
	next   time.Time
	logged int
}

// The interval between warnings starts at minAlarmInterval, and doubles up to maxAlarmInterval.
const (
	firstPause = 10 * time.Second
	lastPause  = time.Hour
)

// Ring reports whether the warning may be logged now, and if so starts the next interval.
func (a *Alarm) Ring(now time.Time) bool {
	if now.Before(a.next) {
		return false
	}
	a.on = true
	a.next = now.Add(backoff.Delay(a.logged, firstPause, lastPause))
	a.logged++
	return true
}

// End clears the condition. It reports whether a warning was logged, so that the recovery should be too.
func (a *Alarm) End() bool {
	was := a.on
	a.on = false
	return was
}

// Silent reports whether the condition is cleared and the interval has passed, so that the Alarm can be discarded.
func (a *Alarm) Silent(now time.Time) bool { return !a.on && !now.Before(a.next) }
