package rm

import (
	"regexp"
	"strings"
)

// LockConflict is the error returned when a branch registration or a lock check finds a row that another global
// transaction has locked.
type LockConflict struct {
	// Holder is the XID of the transaction that holds the lock. It is empty if the coordinator did not report it.
	Holder string
	// FailFast means that the caller should not wait for the lock. The holder is rolling back, and its rollback may
	// need rows that the caller's local transaction has locked in the database.
	FailFast bool
	// Deadlock means that the holder is itself waiting, directly or through other transactions, for a row that the
	// caller's global transaction holds. Message has the details.
	Deadlock bool
	// Message is the coordinator's description of the conflict.
	Message string
}

// Error describes the conflict. If Message names the holder, Error shortens it so that the holder's XID appears only
// once, and adds advice on what to do. Any other Message is included in full.
func (e *LockConflict) Error() string {
	text := "global lock conflict"
	if e.Holder != "" {
		text += ": held by " + e.Holder
	}
	if short, ok := e.shortMessage(); ok {
		text += ": " + short + "; retry, as tm.Options.Retries does, or see qiao tx show for the holder"
		if e.Deadlock {
			text += "; to avoid deadlocks, change rows in the same order everywhere"
		}
		return text
	}
	if e.Message != "" {
		text += ": " + e.Message
	}
	if e.Holder != "" { // Only a Qiao server reports the holder.
		text += "; see qiao tx show " + e.Holder
	}
	return text
}

// shortMessage returns Message without the IDs that the coordinator adds for Seata's clients, which do not get Holder.
// For example, "row t:1 is locked by global transaction a:1:7, branch 8 (Begin)" becomes "row t:1 is locked (Begin)".
// ok is false if Message does not name the holder.
func (e *LockConflict) shortMessage() (short string, ok bool) {
	if e.Holder == "" {
		return "", false
	}
	words := strings.Split(e.Message, " ")
	for i, word := range words {
		if strings.TrimRight(word, ",;") == e.Holder {
			words[i] = "the holder" + word[len(e.Holder):]
			ok = true
		}
	}
	return redundantIDs.ReplaceAllString(strings.Join(words, " "), ""), ok
}

// redundantIDs matches the caller's own XID, and the holder with its branch.
var redundantIDs = regexp.MustCompile(`, xid = \S+\d| by global transaction the holder(, branch \d+)?`)

// HeldBy reports whether the given transaction holds the row.
func (e *LockConflict) HeldBy(xid string) bool { return e.Holder == xid }

// Is reports whether target is ErrLockConflict, or is ErrDeadlock and the conflict is a deadlock. It is called by
// errors.Is.
func (e *LockConflict) Is(target error) bool {
	if target == ErrLockConflict {
		return true
	}
	return target == ErrDeadlock && e.Deadlock
}
