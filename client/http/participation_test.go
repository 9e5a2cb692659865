package http_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	nethttp "net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

func doNothing(context.Context) error { return nil }

// page replies with status 200 and no receipt, as a proxy's maintenance page does.
var page = handle(doNothing, "back soon")

func (l *ledger) run(t *testing.T, flow carrytest.Func) error {
	return l.app.TM().Run(t.Context(), tm.Options{}, flow)
}

// addAnd returns a flow that adds an entry, makes the calls, and ignores their errors.
func (l *ledger) addAnd(calls ...carrytest.Func) carrytest.Func {
	return func(ctx context.Context) error {
		for _, call := range calls {
			_ = call(ctx)
		}
		return l.add(ctx)
	}
}

func redirectTo(t *testing.T, status int, h nethttp.Handler) string {
	return listen(t, nethttp.RedirectHandler(listen(t, h), status))
}

func TestACallThatDidNotTakePartPreventsTheCommit(t *testing.T) {
	l := openLedger(t, "TCC", true)
	ownTransaction := func(ctx context.Context) error { return l.app.TM().Run(ctx, tm.Options{}, doNothing) }
	for name, url := range map[string]string{
		"a maintenance page":               listen(t, page),
		"a handler without the middleware": listen(t, handle(ownTransaction, "ok")),
		"status 301 to a page":             redirectTo(t, nethttp.StatusMovedPermanently, page),
		"status 302 to a page":             redirectTo(t, nethttp.StatusFound, page),
		"status 307 to a page":             redirectTo(t, nethttp.StatusTemporaryRedirect, page),
	} {
		err := l.run(t, l.addAnd(put(ours, url)))
		require.ErrorIs(t, err, carry.ErrNoReceipt, name)
		require.ErrorContains(t, err, "tm.Suspend", name)
	}
	middle := listen(t, joined(handle(l.addAnd(put(ours, listen(t, page))), "ok")))
	require.ErrorContains(t, l.run(t, put(ours, middle)), carry.ErrNoReceipt.Error(), "the call of a handler")
	l.requireEntries(t, 0)
}

func TestOrdinaryCallsNeedNoReceipt(t *testing.T) {
	l := openLedger(t, "TCC", true)
	thirdParty := listen(t, page)
	stock := joined(handle(doNothing, "ok"))
	unavailable := put(ours, listen(t, handle(func(context.Context) error { return carrytest.ErrRefused }, "")))
	for name, call := range map[string]carrytest.Func{
		"a read":            get(ours, thirdParty),
		"a redirected read": get(ours, redirectTo(t, nethttp.StatusFound, page)),
		"a suspended call": func(ctx context.Context) error {
			ctx, _ = tm.Suspend(ctx)
			return put(ours, thirdParty)(ctx)
		},
		"a call from a try": func(ctx context.Context) error {
			return put(ours, thirdParty)(xid.WithBranchType(ctx, xid.TypeTCC))
		},
		"an optional call that fails": func(ctx context.Context) error { _ = unavailable(ctx); return nil },
		"status 302 to a service":     put(ours, redirectTo(t, nethttp.StatusFound, stock)),
		"status 308 to a service":     put(ours, redirectTo(t, nethttp.StatusPermanentRedirect, stock)),
		"a service that redirects to a page": put(ours, listen(t,
			joined(nethttp.RedirectHandler(thirdParty, nethttp.StatusSeeOther).ServeHTTP))),
		"a Triple service": put(ours, listen(t, nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
			w.Header().Set("Trailer-"+carry.KeyReceipt, fmt.Sprint(xid.ID(r.Header.Get(xid.Key))))
		}))),
		"a service that forwards the request, but not the receipt": put(ours, listen(t, forwardTo(listen(t, joined(handle(l.add, "ok")))))),
	} {
		require.NoError(t, l.run(t, call), name)
	}
}

// replicas serves a route with whichever handler was stored last.
type replicas struct {
	atomic.Pointer[nethttp.HandlerFunc]
}

func (r *replicas) use(h nethttp.HandlerFunc) { r.Store(&h) }

func (r *replicas) ServeHTTP(w nethttp.ResponseWriter, request *nethttp.Request) {
	(*r.Load())(w, request)
}

func TestARouteThatHasWrittenMustKeepGivingReceipts(t *testing.T) {
	l := openLedger(t, "TCC", true)
	java := connectJava(t, l.address)
	var stock replicas
	mux := nethttp.NewServeMux()
	mux.Handle("/stock/", &stock)
	mux.Handle("/account/debit", java.writing())
	mux.Handle("/account/search", page)
	gateway := listen(t, mux)
	debit := put(ours, gateway+"/account/debit")

	stock.use(joined(handle(l.add, "ok")).ServeHTTP)
	require.NoError(t, l.run(t, put(ours, gateway+"/stock/7")))
	require.NoError(t, l.run(t, debit), "Java behind the same gateway")
	require.NoError(t, l.run(t, put(ours, gateway+"/account/search")), "a Java method that does not write")

	take := put(ours, gateway+"/stock/8")
	stock.use(page)
	require.ErrorContains(t, l.run(t, take), "has given receipts before")
	require.ErrorIs(t, l.run(t, l.addAnd(debit, take)), carry.ErrNoReceipt, "the branch of an earlier call is no evidence")
	viaHandler := put(ours, listen(t, joined(handle(take, "ok"))))
	err := l.run(t, func(ctx context.Context) error { return errors.Join(debit(ctx), viaHandler(ctx)) })
	require.ErrorContains(t, err, "has given receipts before", "nor is it for a handler's call")

	stock.use(java.writing())
	require.NoError(t, l.run(t, take), "a Java replica of the same route")
}

func TestAJavaServiceThatRestartsStillCounts(t *testing.T) {
	l := openLedger(t, "TCC", true)
	search := put(ours, listen(t, page))
	require.ErrorIs(t, l.run(t, search), carry.ErrNoReceipt)
	connectJava(t, l.address).conn.Close(net.ErrClosed)
	require.NoError(t, l.run(t, search))
}

func TestATryMustKeepGettingReceipts(t *testing.T) {
	l := openLedger(t, "TCC", true)
	var stock replicas
	reserve := put(ours, listen(t, &stock))
	try := func(ctx context.Context) error { return reserve(xid.WithBranchType(ctx, xid.TypeTCC)) }
	stock.use(joined(handle(doNothing, "ok")).ServeHTTP)
	require.NoError(t, l.run(t, try))
	stock.use(page)
	require.ErrorIs(t, l.run(t, try), carry.ErrNoReceipt)
}

func TestACallThatWritesTheSameValueTwice(t *testing.T) {
	l := openLedger(t, "AT", true)
	require.NoError(t, l.run(t, l.add))
	set := func(ctx context.Context) error {
		_, err := l.db.ExecContext(ctx, "UPDATE entry SET state = 'paid' WHERE id = 1")
		return err
	}
	url := listen(t, joined(handle(set, "ok")))
	err := l.run(t, put(through(twice(nethttp.DefaultTransport)), url))
	require.ErrorIs(t, err, tm.ErrMismatch)
	require.ErrorContains(t, err, "repeated")

	// The first copy's reply arrives. The second copy changes nothing, so the result is that of a single call.
	repeatAfterReply := roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
		first, err := nethttp.DefaultTransport.RoundTrip(r)
		if second, err := nethttp.DefaultTransport.RoundTrip(r); err == nil {
			_ = second.Body.Close()
		}
		return first, err
	})
	require.NoError(t, l.run(t, put(through(repeatAfterReply), url)))
	require.Eventually(t, func() bool {
		var records int
		err := l.db.QueryRow("SELECT COUNT(*) FROM undo_log").Scan(&records)
		return err == nil && records == 0
	}, 10*time.Second, 10*time.Millisecond, "no undo record stays")
}

func TestAHandlersAcceptedErrorExcusesNoLaterCall(t *testing.T) {
	l := openLedger(t, "TCC", true)
	java := connectJava(t, l.address)
	writeAndFail := put(ours, listen(t, nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		java.writing()(w, r)
		w.WriteHeader(nethttp.StatusConflict)
	})))
	accepting := put(ours, listen(t, joined(handle(func(ctx context.Context) error {
		_ = writeAndFail(tm.AcceptErrors(ctx))
		return nil
	}, "ok"))))
	require.NoError(t, l.run(t, accepting))
	require.ErrorIs(t, l.run(t, l.addAnd(accepting, writeAndFail)), tm.ErrMismatch)
}
