package coordinator

import (
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// Alarm rate-limits the log messages about a lasting condition: the first is allowed at once, later ones at growing
// intervals. A condition that flaps is not logged more often.
type Alarm struct {
	// active is set from a logged warning until End.
	active bool
	// nextAllowed is the earliest time for the next warning.
	nextAllowed time.Time
	loggedCount int
}

// The interval between warnings starts at minAlarmInterval, and doubles up to maxAlarmInterval.
const (
	minAlarmInterval = 10 * time.Second
	maxAlarmInterval = time.Hour
)

// Ring reports whether the warning may be logged now, and if so starts the next interval.
func (a *Alarm) Ring(now time.Time) bool {
	if now.Before(a.nextAllowed) {
		return false
	}
	a.active = true
	a.nextAllowed = now.Add(backoff.Delay(a.loggedCount, minAlarmInterval, maxAlarmInterval))
	a.loggedCount++
	return true
}

// End clears the condition. It reports whether a warning was logged, so that the recovery should be too.
func (a *Alarm) End() bool {
	wasActive := a.active
	a.active = false
	return wasActive
}

// Silent reports whether the condition is cleared and the interval has passed, so that the Alarm can be discarded.
func (a *Alarm) Silent(now time.Time) bool { return !a.active && !now.Before(a.nextAllowed) }
