package alerts

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/bubble"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

var (
	phaseTwoFails = alert{"QiaoPhaseTwoFails", "", "qiao doctor names the service"}
	payFails      = alert{"QiaoBranchesFail", "pay", "repair the confirm, the cancel or the database"}
	noServer      = alert{"QiaoNoServer", "", "start the server"}
	serverDown    = alert{"QiaoServerDown", "", "start it"}
	unsent        = alert{"QiaoMessagesUnsent", outboxName, "start a relay, or repair the broker or the database"}
)

func TestConfirmsFail(t *testing.T) {
	run(t, func(w *world) {
		p := w.startPayments()
		p.ledger.broken.Store(true)
		for range 3 {
			_ = p.order(p.client, commit)
		}
		w.expect(phaseTwoFails, payFails)
		p.ledger.broken.Store(false)
		w.settle()
	})
}

func TestConfirmsHang(t *testing.T) {
	run(t, func(w *world) {
		c := w.server.Client("payments")
		released := make(chan struct{})
		pay := w.registerPayment(c, func() error {
			<-released
			return nil
		})
		var orders sync.WaitGroup
		for range 16 {
			orders.Go(func() {
				_ = c.TM().Run(w.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error { return pay.Try(ctx, 1) })
			})
		}
		w.expect(phaseTwoFails, payFails)
		close(released)
		orders.Wait()
		w.settle()
	})
}

// The healthy replica finishes the failing replica's work, so no transaction gets old enough for an alert.
func TestFailingReplicaBesideAHealthyOneFiresNothing(t *testing.T) {
	run(t, func(w *world) {
		c := w.server.Client("payments")
		pay := w.registerPayment(c, func() error { return errors.New("503 Service Unavailable") })
		w.registerPayment(w.server.Client("payments"), commit)
		for range 7 {
			_ = c.TM().Run(w.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error { return pay.Try(ctx, 1) })
			w.pass(time.Minute)
		}
	})
}

func TestRollbackFindsAChangedRow(t *testing.T) {
	run(t, func(w *world) {
		direct := bubble.OpenPool(w.T, w.dsn)
		write := func(statement string) {
			_, err := direct.ExecContext(w.Context(), statement)
			require.NoError(w, err)
		}
		write("CREATE TABLE stock (id INTEGER PRIMARY KEY, count INTEGER); INSERT INTO stock VALUES (1, 10)")
		require.NoError(w, datasource.CreateUndoTable(w.Context(), direct.DB, schema.SQLite))
		c := w.server.Client("stock")
		db, err := datasource.Open(w.Context(), c.RM(), datasource.Config{Driver: "sqlite", DSN: w.dsn, Log: quiet})
		require.NoError(w, err)
		defer db.Close()
		_ = c.TM().Run(w.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, "UPDATE stock SET count = 9 WHERE id = 1")
			require.NoError(w, err)
			write("UPDATE stock SET count = 5")
			return errors.New("declined")
		})
		w.expect(alert{"QiaoTransactionsWaitForOperator", "", "qiao tx list --stuck"})
		stuck, err := w.server.Operator().Transactions(w.Context(), operator.Filter{Stuck: true})
		require.NoError(w, err)
		require.Len(w, stuck.Items, 1)
		write("UPDATE stock SET count = 9")
		w.act(stuck.Items[0].XID, operator.Retry)
		w.settle()
	})
}

// The age of a failure is stored. Otherwise, restarts of the server would keep the alert from ever firing.
func TestDatabaseIsDownAndServerRestarts(t *testing.T) {
	run(t, func(w *world) {
		p := w.startPayments()
		_ = p.order(p.client, func() error {
			p.pool.Fail("")
			return errors.New("sold out")
		})
		w.pass(3 * time.Minute)
		w.server.Stop()
		w.server.Start()
		w.expectAfter(2*time.Minute, phaseTwoFails, payFails)
		p.pool.Heal()
		w.settle()
	})
}

func TestServiceIsGone(t *testing.T) {
	run(t, func(w *world) {
		p := w.startPayments()
		_ = p.order(w.server.Client("orders"), func() error { return p.client.Close(w.Context()) })
		w.expect(phaseTwoFails)
		w.startPayments()
		w.settle()
	})
}

func TestMessagesAreUnsent(t *testing.T) {
	run(t, func(w *world) {
		var broker dependency
		broker.broken.Store(true)
		m := w.openOutbox()
		m.startRelay(broker.call)
		m.put(outbox.Message{})
		w.expect(unsent)
		broker.broken.Store(false)
		w.pass(time.Minute)
	})
}

// Messages that are delivered must not hide a message whose delivery keeps failing.
func TestOneKeyFailsAmongGoodMessages(t *testing.T) {
	run(t, func(w *world) {
		var partition dependency
		partition.broken.Store(true)
		m := w.openOutbox()
		m.startRelayOf(func(message outbox.Message) error {
			if message.Key == "bad" {
				return partition.call()
			}
			return nil
		})
		m.put(outbox.Message{Key: "bad"})
		for range 5 {
			m.put(outbox.Message{Key: "good"})
			w.pass(time.Minute)
		}
		w.expectAfter(time.Minute, unsent)
		partition.broken.Store(false)
		w.settle()
	})
}

func TestNoRelayRuns(t *testing.T) {
	run(t, func(w *world) {
		m := w.openOutbox()
		m.put(outbox.Message{})
		w.expect(unsent)
		m.startRelay(commit)
		w.pass(time.Minute)
	})
}

func TestMessageIsSetAside(t *testing.T) {
	run(t, func(w *world) {
		m := w.openOutbox()
		m.startRelay(func() error { return outbox.ErrRefused })
		m.put(outbox.Message{ID: "m1"})
		w.expectAfter(time.Minute, alert{"QiaoMessagesSetAside", outboxName, "Outbox.Retry or Outbox.Discard"})
		_, err := m.box.Discard(w.Context(), "m1")
		require.NoError(w, err)
		w.pass(time.Minute)
	})
}

func TestOnlyServerIsDead(t *testing.T) {
	run(t, func(w *world) {
		w.server.Stop()
		w.expect(noServer, serverDown)
		w.server.Start()
		w.pass(time.Minute)
	})
}

func TestOnlyServerIsNoTargetAnyMore(t *testing.T) {
	run(t, func(w *world) {
		w.server.Stop()
		w.dropped = true
		w.expect(noServer)
		w.server.Start()
		w.dropped = false
		w.pass(time.Minute)
	})
}

// Transient failures, a restart and delayed messages are normal, and must not fire an alert.
func TestHealthyLoadFiresNothing(t *testing.T) {
	run(t, func(w *world) {
		p := w.startPayments()
		m := w.openOutbox()
		m.startRelay(commit)
		m.put(outbox.Message{Due: time.Now().Add(month)})
		for minute := range 12 {
			require.NoError(w, p.order(p.client, commit))
			require.Error(w, p.order(p.client, func() error { return errors.New("sold out") }))
			m.put(outbox.Message{})
			p.ledger.broken.Store(true)
			_ = p.order(p.client, commit)
			if minute == 5 {
				w.server.Stop()
				w.pass(scrapeInterval)
				w.server.Start()
			}
			w.pass(scrapeInterval)
			p.ledger.broken.Store(false)
			w.pass(scrapeInterval)
		}
	})
}
