package lockqueue

import (
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// refusal records the last lock that a transaction failed to get, so that the reply to its rollback can name the cause.
// The coordinator keeps it because the process that ends the transaction may not be the process that was refused. It is
// deleted when the transaction gets another lock or is decided.
type refusal struct {
	conflict ext.Conflict
	at       int64
	// barged is set if the lock queue had granted the row to the transaction, but a
	// client that polls instead of queueing took the row first. The transaction's
	// next request to reserve the row then goes to the head of the row's line.
	barged bool
}

// refusalTTL limits how long a refusal is kept. It matters for transactions that are decided at another node.
const refusalTTL = time.Minute

func (q *Queue) noteRefusal(xid string, r refusal) {
	if xid != "" {
		q.refusals[xid] = r
	}
}

// Refusal returns the last lock conflict for which a transaction was refused. It returns the zero value if no refusal
// is recorded, or if a later request succeeded.
func (q *Queue) Refusal(xid string) ext.Conflict { return q.refusals[xid].conflict }

// Refusals returns the number of transactions that have a Refusal.
func (q *Queue) Refusals() int { return len(q.refusals) }

// reservedBy builds the conflict with a transaction that has no stored lock, but has
// a grant (the queue's in-memory lease) for the row or is ahead in the row's line.
// Unlike a stored lock, it has no branch ID.
func reservedBy(row storage.RowKey, xid string) *storage.LockHeld {
	return &storage.LockHeld{Key: row, Holder: storage.Lock{XID: xid, Status: protocol.StatusBegin}}
}

// isReservation reports whether a conflict comes from reservedBy rather than from a lock in the store.
func isReservation(held *storage.LockHeld) bool { return held.Holder.BranchID == 0 }

// ConflictOf converts the Held and Reason of a Refuse effect to the conflict that is sent to the client.
func ConflictOf(held *storage.LockHeld, deadlock string) ext.Conflict {
	return ext.Conflict{Holder: held.Holder.XID, Message: ConflictText(held), Deadlock: deadlock}
}

// ConflictText returns a message that names the row and the transaction that has locked or reserved it.
func ConflictText(held *storage.LockHeld) string {
	if isReservation(held) {
		return fmt.Sprintf("%s is reserved by global transaction %s", rowText(held.Key), held.Holder.XID)
	}
	return held.Error()
}

// maxRowText limits the length of a primary key in a message, in bytes.
const maxRowText = 200

func rowText(key storage.RowKey) string {
	resource, table, pk := key.Split()
	if len(pk) > maxRowText {
		pk = clip.Bytes(pk, maxRowText) + "…"
	}
	return fmt.Sprintf("row %s:%s of %s", table, pk, protocol.HideCredentials(resource))
}
