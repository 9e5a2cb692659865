package qiao

import (
	"context"
	"net/http"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/txstack"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file warns about two mistakes that are common when an existing service adopts Qiao: limiting the pool with
// SetMaxOpenConns, and sending an HTTP request without the transaction's context. Neither mistake causes an error.

// enterTransaction calls work, which is the application's code in a global transaction. It marks the call
// stack, so that requests and queries without the transaction's context can be noticed.
func enterTransaction(ctx context.Context, a *App, work func()) {
	a.poolCheck.Do(func() { a.checkPoolLimits(ctx) })
	txstack.Run(work)
}

// checkPoolLimits logs a warning for each AT database on which SetMaxOpenConns has set a limit. It runs at the first
// transaction, because the application sets that limit only after OpenDB has returned.
func (a *App) checkPoolLimits(ctx context.Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, d := range a.databases {
		db := d.pool.Value()
		if db == nil || d.mode != datasource.AT {
			continue
		}
		if limit := db.Stats().MaxOpenConnections; limit > 0 {
			a.log.WarnContext(ctx, "with SetMaxOpenConns, transactions that wait for one row can use up the pool and stall for seconds",
				"limit", limit, "remedy", errdoc.PoolLimit.Text("remove SetMaxOpenConns, and pass the limit to OpenDBWith as DBConfig.MaxConns"))
		}
	}
}

// transport is the http.RoundTripper of App.Transport. It logs a warning if code in a transaction sends a request
// without the transaction's context. The called service cannot notice this mistake if its handler uses Run, which then
// begins a separate transaction. The request is still sent, because it may be meant for a third party.
type transport struct {
	qiaohttp.Transport
	app *App
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	// AllowLocal and tm.Suspend store an empty XID in the context. Such a context lacks a transaction on purpose, so it
	// causes no warning.
	lacksXID := r.Context().Value(xid.ContextKey) == nil
	if mayWrite(r) && lacksXID && txstack.Inside() {
		t.app.warnOfLostContext(r)
	}
	return t.Transport.RoundTrip(r)
}

func mayWrite(r *http.Request) bool {
	switch r.Method {
	case http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete:
		return r.URL != nil
	}
	return false
}

// warnOfLostContext logs that r was sent without its transaction's context. It logs only once for each route (method,
// host and path).
func (a *App) warnOfLostContext(r *http.Request) {
	a.mu.Lock()
	route := a.routes.Of(r.Method + " " + r.URL.Host + r.URL.Path)
	a.mu.Unlock()
	if _, warned := a.warnedRoutes.LoadOrStore(route, true); warned {
		return
	}
	a.log.WarnContext(r.Context(), "a request inside a global transaction lacks its context, so the called service's writes survive a rollback",
		"route", route, "remedy", errdoc.LostContext.Text("create it with http.NewRequestWithContext and the transaction's context; "+
			"call a third party with a plain http.Client"))
}
