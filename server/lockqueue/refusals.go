package lockqueue

import (
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// refusal is a lock that a transaction did not get. It is kept until the transaction gets another, or is decided:
// whoever does that may be another process than the one that asked.
type refusal struct {
	conflict ext.Conflict
	at       int64
	// barged is set if it lost a granted row to a poller. Its next reservation then comes first.
	barged bool
}

// refusalTTL bounds how long a refusal is kept, for transactions that are decided elsewhere.
const refusalTTL = time.Minute

func (q *Queue) noteRefusal(xid string, r refusal) {
	if xid != "" {
		q.refusals[xid] = r
	}
}

// Refusal returns the lock that a transaction did not get. It is zero if it got all.
func (q *Queue) Refusal(xid string) ext.Conflict { return q.refusals[xid].conflict }

// Refusals counts the transactions that have a Refusal.
func (q *Queue) Refusals() int { return len(q.refusals) }

// reservedBy is the conflict with a transaction that has a grant, or is ahead in the line. It names no branch.
func reservedBy(row storage.RowKey, xid string) *storage.LockHeld {
	return &storage.LockHeld{Key: row, Holder: storage.Lock{XID: xid, Status: protocol.StatusBegin}}
}

func isReservation(held *storage.LockHeld) bool { return held.Holder.BranchID == 0 }

// ConflictOf returns what a caller is told of the effect Refuse.
func ConflictOf(held *storage.LockHeld, deadlock string) ext.Conflict {
	return ext.Conflict{Holder: held.Holder.XID, Message: ConflictText(held), Deadlock: deadlock}
}

// ConflictText names a row, and who has locked or reserved it.
func ConflictText(held *storage.LockHeld) string {
	if isReservation(held) {
		return fmt.Sprintf("%s is reserved by global transaction %s", rowText(held.Key), held.Holder.XID)
	}
	return held.Error()
}

// maxRowText caps the name of a row in a text.
const maxRowText = 200

func rowText(key storage.RowKey) string {
	resource, table, pk := key.Split()
	if len(pk) > maxRowText {
		pk = clip.Bytes(pk, maxRowText) + "…"
	}
	return fmt.Sprintf("row %s:%s of %s", table, pk, protocol.HideCredentials(resource))
}
