package qiao

import (
	"context"
	"net/http"
	"reflect"
	"runtime"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file warns of two mistakes that are common when an existing service adopts Qiao, and that cause no error.

// enterTransaction calls the application's part of a transaction. Its frame on the call stack shows that the code above
// it should have the transaction's context.
func enterTransaction(ctx context.Context, a *App, work func()) {
	a.poolCheck.Do(func() { a.checkPoolLimits(ctx) })
	work()
}

// checkPoolLimits warns of SetMaxOpenConns. It runs at the first transaction, because that limit is set after OpenDB.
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

// transport warns of a request that has lost its transaction's context. The called service cannot notice that if its
// handler uses Run. The request is still sent, because it may be meant for a third party.
type transport struct {
	qiaohttp.Transport
	app *App
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	// AllowLocal and tm.Suspend store an empty XID, so their contexts count as intended.
	if mayWrite(r) && r.Context().Value(xid.ContextKey) == nil && transactionOnStack() {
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

// transactionOnStack reports whether enterTransaction is among the callers.
func transactionOnStack() bool {
	marker := runtime.FuncForPC(reflect.ValueOf(enterTransaction).Pointer()).Name()
	var callers [128]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	for {
		frame, more := frames.Next()
		if frame.Function == marker {
			return true
		}
		if !more {
			return false
		}
	}
}

// warnOfLostContext logs once for each route.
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
