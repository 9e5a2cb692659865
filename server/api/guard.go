package api

import (
	"mime"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/internal/loopback"
	"github.com/qiao-tx/qiao/server/operator"
)

// roleAnyone is a pseudo-role for route.requiredRole. It marks the routes that require no login.
const roleAnyone operator.Role = "anyone"

// authorizeWithoutAccounts authorizes a request on a server that has no accounts. Anyone who can reach the port may read. Changes are
// accepted only from the server's own machine, and not from another site's page that is open in a browser on that
// machine.
func (s *Server) authorizeWithoutAccounts(r *http.Request, requiredRole operator.Role) error {
	if requiredRole == roleAnyone || requiredRole == operator.Read {
		return nil
	}
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	// A proxy on this machine, such as a service mesh's sidecar, also connects from
	// a loopback address, but on behalf of remote clients.
	if loopback.Proxied(from.Addr(), s.cfg.DistrustLoopback) {
		return apiError(operator.CodeForbidden, "make accounts: qiao account first --help",
			"actions need an account when they come through a sidecar, or when distrust-loopback is set")
	}
	const remedy = "run the command on the server's own machine, for example over ssh, or make accounts: qiao account first --help"
	if !fromLoopback(r) {
		return apiError(operator.CodeForbidden, remedy, "actions are taken from the server's own machine only, as long as there are no accounts")
	}
	s.warnOfProxy(r)
	// Check the Host header too. By DNS rebinding, another site's name can resolve
	// to this machine, and its page would then pass as same-origin.
	if !isLoopback(hostOf(r.Host)) {
		return apiError(operator.CodeForbidden, "use the address 127.0.0.1 or the name localhost", "the request is not addressed to this machine by a loopback address")
	}
	if !sameOrigin(r) {
		return apiError(operator.CodeForbidden, "use the console of this server, or the command qiao tx", "actions are not taken from other web pages")
	}
	return nil
}

// warnOfProxy logs a warning, once, if a request from a loopback address was sent to another host or port than the
// server's. That is the only trace that a TCP load balancer leaves. Another port is no reason to refuse the request,
// because "ssh -L" and "kubectl port-forward" look the same.
func (s *Server) warnOfProxy(r *http.Request) {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if !ok {
		return
	}
	direct := isLoopback(hostOf(r.Host)) && strings.HasSuffix(r.Host, ":"+strconv.Itoa(local.Port))
	if !direct && !s.warnedOfProxy.Swap(true) {
		s.cfg.Logger.Warn("an action seems to come through a proxy on this machine, whose clients can act without an account",
			"remedy", "make accounts (qiao account first --help), or set distrust-loopback")
	}
}

// proxyHeaders lists headers that proxies add. A request with one of them may originate on another machine, even if it
// arrives from a loopback address.
var proxyHeaders = []string{"Forwarded", "X-Forwarded-For", "X-Real-Ip", "Via"}

// fromLoopback reports whether a request was made on this machine.
func fromLoopback(r *http.Request) bool {
	for _, name := range proxyHeaders {
		if r.Header.Get(name) != "" {
			return false
		}
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// hostOf returns the host part of an address. The port is optional.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return strings.Trim(address, "[]")
}

// isLoopback reports whether host is a loopback address or "localhost". Every browser resolves these to the local
// machine, regardless of DNS.
func isLoopback(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().IsLoopback()
	}
	return strings.EqualFold(strings.TrimSuffix(host, "."), "localhost")
}

// sameOrigin reports whether a request comes either from a program other than a browser, or from one of this server's
// own pages.
func sameOrigin(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "", "none", "same-origin":
	default:
		return false
	}
	origin := r.Header.Get("Origin")
	if origin == "" {
		return true
	}
	from, err := url.Parse(origin)
	return err == nil && (from.Scheme == "http" || from.Scheme == "https") && strings.EqualFold(from.Host, r.Host)
}

// isJSON reports whether the request's Content-Type is JSON. An HTML form on another site cannot send that type.
func isJSON(r *http.Request) bool {
	kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return err == nil && kind == "application/json"
}
