package alerts

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/bubble"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

var quiet = slog.New(slog.DiscardHandler)

// world is the fixture of a test: a server, an application with its database, and a simulated Prometheus that scrapes
// both.
type world struct {
	*testing.T
	server *bubble.Server
	dsn    string
	// dropped is true while service discovery does not list the server, so that it is not scraped.
	dropped bool

	recording
	expectations []expectation
	// expected lists all alerts that are allowed to have fired so far.
	expected []alert
}

// run runs a scenario in virtual time. Only the alerts that the scenario expects may ever fire, and no alert may still
// be firing at its end.
func run(t *testing.T, scenario func(w *world)) {
	promtool := findPromtool(t)
	w := &world{dsn: bubble.NewDatabase(t), recording: recording{series: map[string]map[int]string{}}}
	synctest.Test(t, func(t *testing.T) {
		w.T = t
		w.server = bubble.NewServer(t)
		w.pass(time.Minute)
		scenario(w)
	})
	if t.Failed() {
		return
	}
	w.evaluate(t, promtool, append(w.expectations, expectation{firing, w.now(), nil}, expectation{everFired, w.now(), w.expected}))
}

// pass advances the virtual time by d, and scrapes the metrics at every scrapeInterval.
func (w *world) pass(d time.Duration) {
	for range d / scrapeInterval {
		next := time.After(scrapeInterval)
		synctest.Wait()
		if !w.dropped {
			w.add("qiao", scrapeServer(w.T, w.server))
		}
		w.add("shop", scrapeApplication(w.T))
		w.scrapes++
		<-next
	}
}

// expect lets the incident last for six minutes, and expects exactly the given alerts to be firing then.
func (w *world) expect(alerts ...alert) { w.expectAfter(6*time.Minute, alerts...) }

func (w *world) expectAfter(d time.Duration, alerts ...alert) {
	w.pass(d)
	w.expectations = append(w.expectations, expectation{firing, w.now(), alerts})
	w.expected = append(w.expected, alerts...)
}

// settle advances the time until retries have finished and alerts have cleared.
func (w *world) settle() { w.pass(4 * time.Minute) }

// dependency is a service that the application calls.
type dependency struct{ broken atomic.Bool }

func (d *dependency) call() error {
	if d.broken.Load() {
		return errors.New("503 Service Unavailable")
	}
	return nil
}

// payments is a process with the TCC action "pay", whose confirm needs a ledger and a database.
type payments struct {
	w      *world
	client *client.Client
	pool   *bubble.Pool
	ledger dependency
	pay    *tcc.Handle[int]
}

func (w *world) startPayments() *payments {
	p := &payments{w: w, client: w.server.Client("payments"), pool: bubble.OpenPool(w.T, w.dsn)}
	p.pool.SetMaxOpenConns(1) // SQLite waits for its lock in real time
	require.NoError(w, fence.CreateTable(w.Context(), p.pool.DB, "sqlite"))
	guard, err := fence.New(p.pool.DB, "")
	require.NoError(w, err)
	nothing := func(context.Context, *sql.Tx, int) error { return nil }
	p.pay, err = tcc.Register(w.Context(), p.client.RM(), fence.Guard(guard, fence.Action[int]{
		Name: "pay", Try: nothing, Cancel: nothing,
		Confirm: func(context.Context, *sql.Tx, int) error { return p.ledger.call() },
	}))
	require.NoError(w, err)
	return p
}

// order runs a global transaction that calls the action's Try, and then calls then. The result of then decides whether
// the transaction commits.
func (p *payments) order(c *client.Client, then func() error) error {
	return c.TM().Run(p.w.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
		require.NoError(p.w, p.pay.Try(ctx, 1))
		return then()
	})
}

// registerPayment registers the action "pay" without a database.
func (w *world) registerPayment(c *client.Client, confirm func() error) *tcc.Handle[int] {
	nothing := func(context.Context, int) error { return nil }
	pay, err := tcc.Register(w.Context(), c.RM(), tcc.Action[int]{
		Name: "pay", Try: nothing, Cancel: nothing, Confirm: func(context.Context, int) error { return confirm() },
	})
	require.NoError(w, err)
	return pay
}

func commit() error { return nil }

// replica is a process with a saga engine.
type replica struct {
	pool   *bubble.Pool
	engine *saga.Engine
	stop   func()
}

func (w *world) startReplica(node string, flows ...saga.Registrable) *replica {
	r := &replica{pool: bubble.OpenPool(w.T, w.dsn)}
	require.NoError(w, sagalog.CreateTables(w.Context(), r.pool.DB))
	store, err := sagalog.OpenSQL(w.Context(), sagalog.Config{DB: r.pool.DB, Node: node})
	require.NoError(w, err)
	c := w.server.Client("shop")
	r.engine, err = saga.Open(w.Context(), saga.Config{Store: store, Coordinator: c.Saga(), Logger: quiet})
	require.NoError(w, err)
	r.stop = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = errors.Join(r.engine.Close(ctx), store.Close(), c.Close(ctx)) // these calls fail if the saga log is down
	})
	w.Cleanup(r.stop)
	for _, flow := range flows {
		require.NoError(w, r.engine.Register(w.Context(), flow))
	}
	_, err = r.engine.Recover(w.Context())
	require.NoError(w, err)
	return r
}

const month = 30 * 24 * time.Hour

// shipping is a saga that runs the step "reserve", and then waits for the signal "paid". It is compensated if the
// signal's value is false.
type shipping struct {
	*saga.Flow[int, bool]
	reserve, release dependency
	// paymentWait limits the wait for the signal. It must be shorter than the saga's timeout.
	paymentWait time.Duration
}

func newShipping() *shipping {
	s := &shipping{paymentWait: 3 * month}
	s.Flow = saga.Code("shipping", "1", func(c *saga.Context, _ int) (bool, error) {
		_, err := saga.Step(c, "reserve",
			func(context.Context) (int, error) { return 1, s.reserve.call() },
			func(context.Context, int) error { return s.release.call() })
		if err != nil {
			return false, saga.Halt(err) // the coordinator retries the step
		}
		paid, err := saga.Await[bool](c, "paid", s.paymentWait)
		if err != nil {
			return paid, err
		}
		if !paid {
			return false, errors.New("declined")
		}
		return true, nil
	})
	s.Timeout = 4 * month
	return s
}

// startSagas starts three sagas, lets them run as far as they can, and returns their ids.
func (w *world) startSagas(r *replica, s *shipping) (ids []string) {
	for i := range 3 {
		started, err := s.Start(w.Context(), r.engine, i, saga.StartOptions{})
		require.NoError(w, err)
		ids = append(ids, started.ID)
	}
	time.Sleep(100 * time.Millisecond)
	return ids
}

func (w *world) signal(r *replica, ids []string, paid bool) {
	for _, id := range ids {
		require.NoError(w, r.engine.Signal(w.Context(), id, "paid", paid, saga.SignalOptions{}))
	}
}

// rollBack requests the rollback of the sagas, as the command "qiao tx rollback" does.
func (w *world) rollBack(ids []string) {
	for _, id := range ids {
		w.act(id, operator.Rollback)
	}
}

func (w *world) act(xid string, kind operator.Kind) {
	_, err := w.server.Operator().Act(w.Context(), xid, operator.Action{Kind: kind, Reason: "an incident"})
	require.NoError(w, err)
}

func (w *world) requireStatus(ids []string, status string) {
	for _, id := range ids {
		d, err := w.server.Operator().Transaction(w.Context(), id)
		require.NoError(w, err)
		require.Equal(w, status, d.Status)
	}
}

// mailer is an outbox with its database. Its resource name is outboxName.
type mailer struct {
	w    *world
	pool *bubble.Pool
	box  *outbox.Outbox
}

const outboxName = "shop.db"

func (w *world) openOutbox() *mailer {
	m := &mailer{w: w, pool: bubble.OpenPool(w.T, w.dsn)}
	require.NoError(w, datasource.CreateUndoTable(w.Context(), m.pool.DB, schema.SQLite))
	require.NoError(w, outbox.CreateDelayedTables(w.Context(), m.pool.DB, "sqlite"))
	var err error
	m.box, err = outbox.Open(w.Context(), m.pool.DB, "sqlite")
	require.NoError(w, err)
	return m
}

func (m *mailer) put(message outbox.Message) {
	message.Topic = "orders"
	require.NoError(m.w, m.box.Put(m.w.Context(), m.pool.DB, message))
}

func (m *mailer) startRelay(send func() error) {
	m.startRelayOf(func(outbox.Message) error { return send() })
}

func (m *mailer) startRelayOf(send func(outbox.Message) error) {
	relay, err := outbox.StartRelay(m.box, outbox.RelayConfig{
		Logger: quiet, Send: func(_ context.Context, batch []outbox.Message) (err error) {
			for _, message := range batch {
				err = errors.Join(err, send(message))
			}
			return err
		},
	})
	require.NoError(m.w, err)
	m.w.Cleanup(relay.Close)
}
