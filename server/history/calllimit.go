package history

import "sync"

// maxCallsPerSecond limits how many unverified calls (ext.HazardUnverifiedCall) a
// node records in the history. Such a call to another service has succeeded, but its
// reply did not list the work done for it. Healthy services that call Java services
// report them all the time, and they would use up the archive space of failed
// transactions.
const maxCallsPerSecond = 25

// callLimit counts the unverified calls of the current second. The zero value is ready for concurrent use.
type callLimit struct {
	mu     sync.Mutex
	second int64
	count  int
}

// admit reports whether to record a call that is reported at the given time, in Unix milliseconds.
func (l *callLimit) admit(at int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if second := at / 1000; second != l.second {
		l.second = second
		l.count = 0
	}
	l.count++
	return l.count <= maxCallsPerSecond
}
