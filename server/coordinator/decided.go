package coordinator

import (
	"context"
	"maps"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// decisionQuery is an ext.CheckDecided. It stays out of the queue: its caller wants no row, and must keep nobody from one.
type decisionQuery struct {
	lockRequest
	cursor int64
}

func (c *Coordinator) checkDecided(from Caller, m *protocol.GlobalLockQuery, head map[string]string, reply Replier) {
	more := ext.ParseCheckDecided(head)
	q := &decisionQuery{lockRequest: c.requestFor(m.ResourceID, m.LockKey, nil), cursor: more.Cursor}
	q.XID = m.XID
	q.share(c.sharing(m.LockKey, more.Shared, more.Groups))
	answerHere := func() { c.query(func(ctx context.Context) { reply(q.answer(ctx)) }) }
	// Only the arbiter knows who waits for the caller.
	if q.waits() && c.sharesStore() && c.cfg.Arbiter != nil && !ext.IsForwarded(head) {
		forwarded := c.cfg.Arbiter(from, m, head, func(answer protocol.Message, got map[string]string, err error) {
			if err == nil && ext.OpCheckDecided.Confirmed(got) {
				reply(answer, got)
			} else {
				answerHere()
			}
		})
		if forwarded {
			return
		}
	}
	answerHere()
}

// waits reports whether the caller has met a holder before, and waits for it.
func (q *decisionQuery) waits() bool { return q.cursor != 0 }

func (q *decisionQuery) answer(ctx context.Context) (protocol.Message, ext.Head) {
	c := q.c
	decided := ext.Decided{Cursor: c.ids.counter.Load()}
	rows, err := q.rowKeys()
	if err == nil {
		err = q.firstConflict(ctx, rows, q.cameLater)
	}
	held := lockHeld(err)
	if err != nil && held == nil {
		return &protocol.GlobalLockQueryResult{TxResult: c.head(txn.Reply{}, err, protocol.ExceptionLockableCheckFailed)}, c.failure(true, err)
	}
	if !c.sharesStore() {
		decided.CleanFor = c.dirty.cleanFor(rows, c.cfg.Clock)
	}
	result, head := &protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: held == nil}, decided.Head()
	if held != nil {
		maps.Copy(head, holder(true, held, q.reasonToYield(held)))
		if txn.RollingBack(held.Holder.Status) {
			result.Exception = protocol.ExceptionLockKeyConflictFailFast
		}
	}
	return result, head
}

// cameLater reports whether the caller's statement cannot depend on the holders of a row. Without the cursor, it would
// wait for ever at a row that writers hand to each other. Of several sharers, the store names the earliest.
func (q *decisionQuery) cameLater(held *storage.LockHeld) bool {
	return q.waits() && !q.c.sharesStore() && xid.ID(held.Holder.XID)&sequenceMask > q.cursor
}

// reasonToYield records the caller's wait, and returns a text if another transaction could fail because of it.
func (q *decisionQuery) reasonToYield(held *storage.LockHeld) string {
	if !q.waits() || q.XID == "" {
		return ""
	}
	l := &q.c.locks
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.queue.Step(lockqueue.AwaitDecision{XID: q.XID, Held: held, Now: q.c.nowMillis()}) {
		if e.Action == lockqueue.Yield {
			return e.Reason
		}
	}
	return ""
}
