package txtest

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file handles the work that follows from a flow's messages. Suppose that an order puts a message, which starts a
// shipping saga. That saga is a follow-up: it is atomic by itself, but the order has committed whether or not it succeeds.
// So a run waits for its messages and follow-ups, and injects no fault into them.

// followUpPatience is how long a run waits for messages that are not sent, and for a follow-up's signal. A relay may have no
// broker in the test, and the signal may never come.
const followUpPatience = 5 * time.Second

// flowKey marks the context of Flow.Run.
type flowKey struct{}

// noteDelivery records that a relay sends a message of transaction x.
func (in *injector) noteDelivery(x string) {
	in.update(func(o *observed) {
		_, ofThisRun := o.names[x]
		o.hasMessages = o.hasMessages || ofThisRun
	})
}

// classify decides whether transaction x, which was begun with ctx, is a follow-up.
//
// A broker or a call may have replaced the context. A transaction that begins after the run's first message then counts as
// a follow-up if it is a saga, or if Flow.Run has returned. Any other may be the flow's next request.
func (in *injector) classify(ctx context.Context, x string) {
	in.update(func(o *observed) {
		_, insideOwn := o.names[xid.Owner(ctx)]
		mayBeOwn := !o.hasMessages || (!o.returned && !strings.HasPrefix(o.names[x], "$Saga_"))
		isOwn := insideOwn || ctx.Value(flowKey{}) != nil || mayBeOwn
		isFirst := len(o.names) == 1 // The flow may consist of nothing but a message's work.
		if in.followUps[xid.Owner(ctx)] || (!isFirst && (inflight.IsDelivery(ctx) || !isOwn)) {
			in.followUps[x] = true
			o.followUpNames = append(o.followUpNames, o.names[x])
			delete(o.names, x)
		}
	})
}

// isFollowUp reports whether x is a follow-up of any run so far.
func (in *injector) isFollowUp(x string) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.followUps[x]
}

// settle waits for phase two, for the messages of this process's relays, and for their follow-ups.
func (k *check) settle(ctx context.Context) error {
	for {
		// Look for messages first. A message that is sent meanwhile has begun its follow-up before it disappears.
		wasDrained := !k.hasUnsent(ctx)
		if err := k.coordinator.waitForPhaseTwo(ctx); err != nil {
			return err
		}
		if wasDrained && !k.hasUnsent(ctx) {
			return nil
		}
		k.drainOutboxes(ctx)
	}
}

// outlastsRun reports whether s is a saga that cannot be expected to continue before the deadline of ctx.
func (c *Coordinator) outlastsRun(ctx context.Context, s *storage.State) bool {
	if !txn.IsSaga(s) || s.Finished() {
		return false
	}
	resource, client, _ := txn.Receiver(s, txn.Blocking(s))
	// awaits is empty while a step is running. Otherwise it is like "the signal paid, the time 2027-01-03T10:00:00Z".
	awaits := c.inquirer.Inquire(ext.Inquiry{XID: s.XID, Resource: resource, Type: protocol.TypeSaga}, client).Awaits
	deadline, _ := ctx.Deadline()
	for wait := range strings.SplitSeq(awaits, ", ") {
		if due, err := time.Parse("the time "+time.RFC3339, wait); err == nil && due.Before(deadline) {
			return false
		}
	}
	return awaits != ""
}

// hasUnsent reports whether a relay has yet to send a message of the coordinator's transactions. It ignores an outbox that
// cannot count its messages, because an earlier test may have closed its database.
func (k *check) hasUnsent(ctx context.Context) bool {
	if k.ignoresMessages || callfault.Relays.Load() == 0 {
		return false
	}
	for box := range k.coordinator.outboxes.Range {
		if n, err := box.(callfault.Outbox).Unsent(ctx, k.coordinator.Address); err == nil && n > 0 {
			return true
		}
	}
	return false
}

// drainOutboxes waits until the relays have sent the coordinator's messages. If they do not, no later run waits for them.
func (k *check) drainOutboxes(ctx context.Context) {
	deadline, _ := ctx.Deadline()
	patience := min(followUpPatience, time.Until(deadline)/2) // The run needs the rest of its time.
	giveUp := time.Now().Add(patience)
	for k.hasUnsent(ctx) {
		if time.Now().After(giveUp) || sleep.For(ctx, 10*time.Millisecond) != nil {
			k.t.Logf("txtest: the outbox's messages were not sent within %v, so the runs do not wait for them", patience.Round(time.Millisecond))
			k.ignoresMessages = true
			return
		}
	}
}

// freeKeys frees the keys of earlier runs, which Flow.Reset does not know of. With the same input, a qiao.Once or a
// follow-up's StartOnce would otherwise return the earlier result and do nothing.
func (k *check) freeKeys(ctx context.Context) error {
	// The XIDs come from this process's own coordinator, and contain no quotes.
	statements := map[string]string{"qiao_once": "DELETE FROM qiao_once WHERE xid LIKE '" + k.coordinator.Address + ":%'"}
	in := &k.coordinator.injector
	in.update(func(*observed) {
		if list := strings.Join(slices.Collect(maps.Keys(in.followUps)), "', '"); list != "" {
			statements["seata_state_machine_inst"] = "UPDATE seata_state_machine_inst SET business_key = NULL WHERE id IN ('" + list + "')"
		}
	})
	for name, db := range k.Databases {
		_, tables, err := query[sql.NullString](ctx, db, dialectOf(ctx, db).tables)
		if err != nil {
			return fmt.Errorf("read database %s: %w", name, err)
		}
		for _, table := range tables {
			statement, ok := statements[table[0].String]
			if !ok {
				continue
			}
			if _, err := db.ExecContext(xid.NewContext(ctx, ""), statement); err != nil {
				return fmt.Errorf("free the keys of earlier runs in database %s: %w", name, err)
			}
		}
	}
	return nil
}
