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
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file handles the work that follows from a flow's messages. Suppose that an order puts a message, which starts a
// shipping saga. That saga is a follow-up: it is atomic by itself, but the order has committed whether or not it succeeds.
// So a run waits for its messages and follow-ups, and injects no fault into them.

// followUpPatience is how long a run waits for messages and follow-ups that make no progress. A relay may have no broker in
// the test, and a saga may wait for a signal that never comes.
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

func (k *check) hasUnsent(ctx context.Context) bool {
	return !k.ignoresMessages && callfault.HasUnsent(ctx, k.coordinator.Address)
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
