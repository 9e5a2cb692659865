package carry

import (
	"strings"
	"sync"
)

// routeHistory says what the receipts of a route have shown in this process. A route is an RPC method with its target,
// or an HTTP method with a URL whose ids are left out. So the routes of one gateway have separate histories.
type routeHistory uint8

const (
	// unknownRoute means that the route has given no receipt.
	unknownRoute routeHistory = iota
	// hasGivenReceipt means that the route has given receipts, but none that counts a branch.
	hasGivenReceipt
	// hasWritten means that a receipt of the route has counted a branch.
	hasWritten
)

// maxRoutes bounds the memory of routes. Beyond it, a new route replaces a random one.
const maxRoutes = 10_000

// route identifies the calls that share a history.
type route struct{ name, target string }

var routes = struct {
	sync.RWMutex
	histories map[route]routeHistory
}{histories: map[route]routeHistory{}}

// routeOf returns the route of a call. For example, "POST stock/orders/123/pay" becomes "POST stock/orders/*/pay".
func routeOf(name, target string) route {
	if !strings.Contains(name, " ") { // the name of an RPC method
		return route{name, target}
	}
	segments := strings.Split(name, "/")
	for i := 1; i < len(segments); i++ {
		if isID(segments[i]) {
			segments[i] = "*"
		}
	}
	return route{strings.Join(segments, "/"), target}
}

// isID reports whether a path segment is a number, or as long as a UUID or a hash and has a digit. It must not match
// names such as "v2" or "stock2", behind which a gateway may have different services.
func isID(segment string) bool {
	const digits, minRandomID = "0123456789", 20
	return strings.ContainsAny(segment, digits) && (len(segment) >= minRandomID || strings.Trim(segment, digits) == "")
}

func (r route) history() routeHistory {
	routes.RLock()
	defer routes.RUnlock()
	return routes.histories[r]
}

// remember raises the route's history to h.
func (r route) remember(h routeHistory) {
	if r.history() >= h {
		return
	}
	routes.Lock()
	defer routes.Unlock()
	for other := range routes.histories {
		if len(routes.histories) < maxRoutes {
			break
		}
		delete(routes.histories, other)
	}
	routes.histories[r] = max(routes.histories[r], h)
}

// isStandardRead reports whether a call is to gRPC's health or reflection service, in any framework. Both only read, and
// servers often serve them outside of their middleware.
func isStandardRead(name string) bool {
	return strings.Contains(name, "grpc.health.v1.") || strings.Contains(name, "grpc.reflection.")
}
