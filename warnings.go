package qiao

import (
	"net/http"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/txstack"
	"github.com/qiao-tx/qiao/protocol/xid"
)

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
