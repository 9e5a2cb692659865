package outbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Inbox lets a consumer apply each message once, however often it is delivered. It records the message's id in the
// local transaction that does the work. It is safe for concurrent use, also by several processes.
type Inbox struct {
	database
	consumer string
	// acceptsWrites lets work write outside of global transactions although the database is strict. SetupInbox sets it.
	acceptsWrites bool
}

// OpenInbox returns the inbox of the named consumer. The database must contain the table that [CreateInboxTable]
// creates, and driver is as for [Open]. Consumers with different names are independent: each of them applies every
// message once.
func OpenInbox(ctx context.Context, db *sql.DB, driver, consumer string) (*Inbox, error) {
	if _, err := InboxDDL(driver); err != nil {
		return nil, err
	}
	if consumer == "" || consumer != sanitizeText(consumer, 64) {
		return nil, fmt.Errorf("inbox: the consumer's name %q must be text of 1 to 64 characters", consumer)
	}
	box := &Inbox{database: newDatabase(db, driver), consumer: consumer}
	if err := box.requireTable(ctx, "qiao_inbox", "inbox-table"); err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	box.warnOfShardingProxy(ctx, "qiao_inbox")
	return box, nil
}

// Apply runs work in a local transaction and commits it, unless a message with this id has already been applied. The
// result applied is false for a duplicate. Acknowledge the message to the broker if the error is nil. After any error
// it is safe to call Apply again.
//
// If ctx carries a global transaction and the database was opened with datasource.Open, a global rollback also removes
// the inbox's record of the message. In that case, acknowledge the message only after the global commit.
func (box *Inbox) Apply(ctx context.Context, id string, work func(tx *sql.Tx) error) (applied bool, err error) {
	if id == "" {
		return false, fmt.Errorf("inbox: a message for %s has no id: send Message.ID along, as in a header", box.consumer)
	}
	if box.acceptsWrites && xid.Owner(ctx) == "" {
		ctx = xid.NewContext(sqlctx.Callback(ctx), "") // As in a saga's step, the writes respect global locks.
	}
	// The table's key is a hash, so that no collation can treat two different ids as equal.
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(box.consumer+"\x00"+id)))
	for {
		applied, err = box.applyIfNew(ctx, digest, id, work)
		if err != nil {
			return false, fmt.Errorf("inbox: message %q: %w", id, err)
		}
		if applied {
			return true, nil
		}
		recordExists, err := box.recordDuplicate(ctx, digest)
		if err != nil {
			return false, fmt.Errorf("inbox: message %q: %w", id, err)
		}
		if recordExists {
			return false, nil
		}
		// The record has disappeared, as it does after a global rollback, so the message must be applied again.
	}
}

// applyIfNew inserts the inbox record of a message and runs work, in one local transaction. If the record already
// exists, it returns false without running work. A concurrent delivery of the same message blocks at the INSERT.
func (box *Inbox) applyIfNew(ctx context.Context, digest, id string, work func(*sql.Tx) error) (bool, error) {
	tx, err := box.pool.DB.BeginTx(ctx, nil)
	if err != nil {
		return false, err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	const insert = "INSERT INTO qiao_inbox (digest, consumer, message_id, deliveries, applied) VALUES (?, ?, ?, 1, ?)"
	_, err = tx.ExecContext(sqlctx.Bookkeeping(ctx), box.pool.Rebind(insert), digest, box.consumer, sanitizeText(id, 255), time.Now().UnixMilli())
	if sqlerr.Duplicate(err) {
		return false, nil
	}
	if sqlerr.Deadlock(err) {
		// When one delivery rolls back while several others wait for its row, InnoDB lets one waiter continue and fails
		// the rest with a deadlock error. So try again.
		_ = tx.Rollback()
		return box.applyIfNew(ctx, digest, id, work)
	}
	if err != nil {
		return false, err
	}
	if err := work(tx); err != nil {
		return false, err
	}
	return true, tx.Commit()
}

// recordDuplicate increments the delivery counter of a duplicate message, and reports whether its record still exists.
//
// Under AT, the global transaction that inserted the record may still roll back. The UPDATE respects global row locks,
// so it waits for that transaction's outcome. If the record is gone by then, the message must be applied again.
func (box *Inbox) recordDuplicate(ctx context.Context, digest string) (bool, error) {
	const update = "UPDATE qiao_inbox SET deliveries = deliveries + 1 WHERE digest = ?"
	result, err := box.pool.ExecContext(sqlctx.WithGlobalLocks(sqlctx.Bookkeeping(ctx), true /* respect */), update, digest)
	if err != nil {
		return false, err
	}
	n, err := result.RowsAffected()
	return n > 0, err
}

// Clean deletes this consumer's records that are older than keep, and returns their number. A duplicate that arrives
// after its record was deleted is applied again, so keep must be longer than the broker's retention time.
func (box *Inbox) Clean(ctx context.Context, keep time.Duration) (deleted int64, err error) {
	ctx = withoutGlobalTx(ctx)
	before := time.Now().Add(-keep).UnixMilli()
	for {
		n, err := box.cleanPage(ctx, before)
		if err != nil {
			return deleted, fmt.Errorf("inbox: delete old records: %w", err)
		}
		deleted += n
		if n <= 0 {
			return deleted, nil
		}
	}
}

// cleanPage deletes up to maxPerStatement of this consumer's records that were applied before the given Unix time in
// milliseconds, and returns their number.
func (box *Inbox) cleanPage(ctx context.Context, before int64) (int64, error) {
	oldRecords := " FROM qiao_inbox WHERE consumer = ? AND " + box.pool.EqualsExactly("consumer") + " AND applied < ? ORDER BY applied LIMIT ?"
	statement := "DELETE FROM qiao_inbox WHERE digest IN (SELECT digest" + oldRecords + ")"
	if box.driver == "mysql" {
		statement = "DELETE" + oldRecords
	}
	result, err := box.pool.ExecContext(ctx, statement, box.consumer, box.consumer, before, maxPerStatement)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}
