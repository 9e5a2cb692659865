package coordinator

import (
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// Alarm paces the lines of the log about something that lasts: one at once, the next at
// growing intervals. What comes and goes is told no oftener.
type Alarm struct {
	// on: the log says that it lasts.
	on     bool
	next   time.Time
	logged int
}

const (
	firstPause = 10 * time.Second
	lastPause  = time.Hour
)

// Ring tells whether the log is to say now that it lasts.
func (a *Alarm) Ring(now time.Time) bool {
	if now.Before(a.next) {
		return false
	}
	a.on = true
	a.next = now.Add(backoff.Delay(a.logged, firstPause, lastPause))
	a.logged++
	return true
}

// End tells whether the log is to say that it is over.
func (a *Alarm) End() bool {
	was := a.on
	a.on = false
	return was
}

// Silent tells whether all is told, so that the next time is a first one.
func (a *Alarm) Silent(now time.Time) bool { return !a.on && !now.Before(a.next) }
