package qiao_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// This file tests that Run is atomic in a handler and in a try.

// serve passes a request with the given headers to handler, and returns the handler's error.
func (w *world) serve(handler work, header http.Header) (err error) {
	request := httptest.NewRequest(http.MethodPost, "/", nil)
	request.Header = header
	w.q.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		err = handler(r.Context(), w.db)
	})).ServeHTTP(httptest.NewRecorder(), request)
	return err
}

func TestHeadersDoNotTurnRollbackOff(t *testing.T) {
	const forged = "127.0.0.1:1:1"
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		for _, header := range []http.Header{
			{xid.Key: {forged}, xid.KeyBranchType: {xid.TypeTCC}},
			{xid.Key: {forged}, xid.KeyBranchType: {xid.TypeSagaAnnotation}},
			{xid.Key: {forged}, xid.KeyBranchType: {xid.TypeSaga}},
			{xid.KeyBranchType: {"SETTLES " + forged}},
		} {
			row := w.newRow(t)
			assert.ErrorIs(t, w.serve(w.run(add(row, 10), w.remote(add(row, 1)), decline), header), errDeclined)
			assert.Zero(t, w.balance(t, row), header)
		}
		row := w.newRow(t)
		assert.Error(t, w.serve(w.run(add(row, 10)), http.Header{xid.Key: {forged}}))
		assert.Zero(t, w.balance(t, row))
	})
}

// The handler replies with status 200 although its Run has failed.
func TestAFailedRunInAHandlerDoesNotCommit(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		row := w.newRow(t)
		ignore := new(outcome).absorb
		order := func(handler work) error { return w.runToEnd(t, w.remote(handler))(t.Context(), w.db) }

		assert.ErrorIs(t, order(ignore(w.run(add(row, 10), decline))), tm.ErrHiddenError)
		assert.ErrorIs(t, order(ignore(w.run(w.remote(add(row, 10)), decline))), tm.ErrHiddenError)
		assert.Zero(t, w.balance(t, row))

		assert.NoError(t, order(sequence(w.run(add(row, 1)), ignore(w.run(add(row, 0), add(-1, 1), w.remote(nothing), decline)))), "it has changed nothing")
		assert.NoError(t, order(w.run(ignore(w.run(add(row, 10), decline)))), "the outermost Run decides")
		assert.Equal(t, 11, w.balance(t, row))
	})
}

// A reply without a receipt may come from a Java service that has written, or from a third party.
func TestAFailedRunInAHandlerMayCallAServiceWithoutReceipts(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		row := w.newRow(t)
		get := func(handler work) work {
			service := w.q.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				assert.NoError(t, handler(r.Context(), w.db))
			}))
			server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				service.ServeHTTP(httptest.NewRecorder(), r) // This drops the receipt.
			}))
			t.Cleanup(server.Close)
			return func(ctx context.Context, _ outbox.Execer) error {
				request, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL, nil)
				require.NoError(t, err)
				reply, err := w.q.Transport(server.Client().Transport).RoundTrip(request)
				if err != nil {
					return err
				}
				return reply.Body.Close()
			}
		}
		order := func(call work) error {
			return w.runToEnd(t, w.remote(new(outcome).absorb(w.run(call, decline))))(t.Context(), w.db)
		}
		assert.NoError(t, order(get(nothing)))
		assert.ErrorIs(t, order(get(add(row, 10))), tm.ErrHiddenError)
		assert.Zero(t, w.balance(t, row))
	})
}

func TestARunInAHandlerThatATryCalls(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		row := w.newRow(t)
		try := func(handler work) work { return w.try(w.action(false, w.remote(handler), nothing, nothing)) }

		require.ErrorIs(t, w.runToEnd(t, try(w.run(add(row, 10), decline)))(t.Context(), w.db), errDeclined)
		assert.Zero(t, w.balance(t, row))

		var outer, inRun, inCallee string
		require.NoError(t, w.runToEnd(t, readXID(&outer), try(w.run(add(row, 10), readXID(&inRun), w.remote(readXID(&inCallee)))))(t.Context(), w.db))
		assert.Equal(t, 10, w.balance(t, row))
		assert.Equal(t, []string{outer, outer}, []string{inRun, inCallee}, "the cancel finds the work by this XID")

		err := w.runToEnd(t, add(row, 1), w.try(w.action(false, w.run(add(row, 1)), nothing, nothing)))(t.Context(), w.db)
		assert.ErrorContains(t, err, "call the try before you change the row")
		assert.Equal(t, 10, w.balance(t, row))
	})
}

func TestAHookOfARunInATryWaitsForTheOuterDecision(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		var added bool
		mailsOf := func(try func(mail work) work, end work) (mails int) {
			send := tm.Hook{AfterCommit: func(context.Context, tm.Info) { mails++ }}
			mail := func(ctx context.Context, _ outbox.Execer) error {
				return w.q.RunWith(ctx, tm.Options{Hooks: []tm.Hook{send}}, func(ctx context.Context) error { // as if it joined, it ignores Hooks
					added = tm.AddHook(ctx, send)
					return nil
				})
			}
			_ = w.runToEnd(t, w.try(w.action(false, try(mail), nothing, nothing)), end)(t.Context(), w.db)
			return mails
		}
		direct := func(mail work) work { return mail }
		assert.Equal(t, 1, mailsOf(direct, nothing))
		assert.Zero(t, mailsOf(direct, decline))
		assert.Zero(t, mailsOf(func(mail work) work { return new(outcome).absorb(w.run(mail, decline)) }, nothing), "the Run has rolled back")
		assert.True(t, added)
		assert.Zero(t, mailsOf(w.remote, decline))
		assert.False(t, added, "a handler does not learn the outer decision")
	})
}

// The Run commits before the outer transaction is decided, but its try must wait for that decision.
func TestATryInARunInATry(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, impatient(driver, dsn))
		phases := make(chan string, 1)
		phase := func(name string) work {
			return func(context.Context, outbox.Execer) error { phases <- name; return nil }
		}
		inner := func(ctx context.Context, db outbox.Execer) error {
			return w.try(w.action(false, nothing, phase("confirm"), phase("cancel")))(ctx, db)
		}
		order := func(try, end work) error {
			return w.runToEnd(t, w.try(w.action(false, try, nothing, nothing)), end)(t.Context(), w.db)
		}
		for name, call := range map[string]func(work) work{"local": func(run work) work { return run }, "remote": w.remote} {
			require.NoError(t, order(call(w.run(inner)), nothing), name)
			assert.Equal(t, "confirm", <-phases, name)
			require.ErrorIs(t, order(call(w.run(inner)), decline), errDeclined, name)
			assert.Equal(t, "cancel", <-phases, name)
			require.NoError(t, order(call(new(outcome).absorb(w.run(inner, decline))), nothing), name)
			assert.Equal(t, "cancel", <-phases, name)
		}
		assert.ErrorContains(t, order(w.run(w.remote(inner)), nothing), "outside of that Run")

		// Java and older Go services see only the Run's XID, so the coordinator must refuse their actions.
		older := func(ctx context.Context, db outbox.Execer) error {
			return inner(xid.NewContext(ctx, xid.Active(ctx)), db)
		}
		assert.ErrorContains(t, order(w.run(w.remote(older)), decline), "outside of that Run")
		assert.Empty(t, phases)
	})
}

// plainCoordinator ignores Qiao's extensions, as Seata's coordinator does.
type plainCoordinator struct{ tm.Coordinator }

func (plainCoordinator) Begin(context.Context, string, time.Duration) (string, error) {
	return "127.0.0.1:1:2", nil
}

func (plainCoordinator) Commit(context.Context, string) (protocol.GlobalStatus, error) {
	return protocol.StatusCommitted, nil
}

func (plainCoordinator) Rollback(context.Context, string) (protocol.GlobalStatus, error) {
	return protocol.StatusRollbacked, nil
}

func TestARunInATryOnACoordinatorThatAcceptsItsActions(t *testing.T) {
	w := newWorld(t, impatient("sqlite", testenv.SQLite(t)))
	// call returns a call to a service whose reply has the given receipts.
	call := func(name string, receipts ...string) work {
		return func(ctx context.Context, _ outbox.Execer) error {
			_, outgoing := carry.Send(ctx, name, nil)
			if strings.HasPrefix(name, http.MethodGet) {
				outgoing.MayBeCached()
			}
			return outgoing.Done(nil, http.Header{carry.KeyReceipt: receipts})
		}
	}
	write := func(ctx context.Context, _ outbox.Execer) error {
		inflight.ScopeOf(ctx).Mark()
		inflight.ScopeOf(ctx).Registered()
		return nil
	}
	publish := func(ctx context.Context, _ outbox.Execer) error { carry.Pairs(ctx); return nil }
	for name, c := range map[string]struct {
		work    work
		refused bool
	}{
		"Go writes":                    {w.remote(sequence(write, w.remote(write))), false},
		"Java only reads":              {call("GET /price"), false},
		"older Go does nothing":        {call("POST /quote", "2"), false},
		"Java may write":               {call("POST /pay"), true},
		"older Go has a branch":        {call("POST /pay", "2 a:1"), true},
		"Go calls an older Go service": {w.remote(call("POST /pay", "2 a:1")), true},
		"a message carries the XID":    {publish, true},
	} {
		for _, outer := range []string{xid.TypeTCC, xid.TypeSaga} {
			ctx := xid.WithBranchType(xid.NewContext(t.Context(), "127.0.0.1:1:1"), outer)
			err := tm.New(plainCoordinator{}).Run(ctx, tm.Options{}, func(ctx context.Context) error { return c.work(ctx, w.db) })
			if c.refused && outer == xid.TypeTCC {
				assert.ErrorContains(t, err, "outside of that Run", name)
			} else {
				assert.NoError(t, err, "%s in %s", name, outer)
			}
		}
	}
}
