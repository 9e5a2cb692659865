package rowlock

import (
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/rm"
)

// queueTimeout records a wait in the coordinator's lock queue that ended without the
// rows being granted.
type queueTimeout struct {
	waited   time.Duration
	conflict error
}

// conflictAfterTimeout is the lock conflict of a transaction that has already used
// up its wait. After a timeout in the queue, a statement runs anyway, and the
// conflict then shows when the branch registers.
type conflictAfterTimeout struct {
	conflict error
	timeout  *queueTimeout
}

func (e *conflictAfterTimeout) Unwrap() []error { return []error{e.conflict, e.timeout.conflict} }

// Error describes the conflict and the earlier wait. It adds details of the earlier conflict only if they are new,
// because usually both conflicts are about the same lock.
func (e *conflictAfterTimeout) Error() string {
	text := fmt.Sprintf("%v; before that it waited %v for global locks", e.conflict, e.timeout.waited.Round(time.Millisecond))
	last, _ := errors.AsType[*rm.LockConflict](e.conflict)
	earlier, _ := errors.AsType[*rm.LockConflict](e.timeout.conflict)
	switch {
	case last == nil || earlier == nil || last.Message == "":
		// Seata's coordinator, which may serve beside Qiao's nodes, names no row in its response to a lock query.
		return fmt.Sprintf("%s: %v", text, e.timeout.conflict)
	case earlier.Holder != last.Holder && earlier.Holder != "":
		return text + " held by " + earlier.Holder
	}
	return text
}
