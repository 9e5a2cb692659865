package hazard

import (
	"net"
	"net/url"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// maxRoutes bounds the memory of Routes, and so the number of warnings.
	maxRoutes = 200
	// maxVariants is how many different segments may follow one prefix. Further segments are assumed to be ids.
	maxVariants = 16
	// wildcard replaces an id in a route.
	wildcard = "*"
	// otherRoutes stands for all routes beyond maxRoutes.
	otherRoutes = "(other)"
)

// Routes groups the names of outgoing calls that differ only in ids, so that a
// warning can be logged once for each group. For example, "POST stock/orders/123"
// has the route "POST stock/orders/*". The zero value is ready to use. It is not
// safe for concurrent use.
type Routes struct {
	root  routeNode
	count int
}

// routeNode is a node in the tree of the routes' segments.
type routeNode struct {
	children map[string]*routeNode
	// route is set if a route ends at this node.
	route string
}

// Of returns the route of a call name. The name of an RPC method, which has no space, is its own route.
func (r *Routes) Of(name string) string {
	if name == "" {
		return ""
	}
	segments := routeSegments(ext.ShortCallName(name))
	node := &r.root
	for i := range segments {
		if i > 0 && node.children[segments[i]] == nil && len(node.children) >= maxVariants {
			segments[i] = wildcard // an id without digits, such as a user's name
		}
		if node.children[segments[i]] == nil && r.count == maxRoutes {
			return otherRoutes
		}
		node = node.child(segments[i])
	}
	if node.route != "" {
		return node.route
	}
	if r.count == maxRoutes {
		return otherRoutes
	}
	r.count++
	node.route = strings.TrimSpace(segments[0] + " " + strings.Join(segments[1:], "/"))
	return node.route
}

// child returns the node for a segment, which it adds if necessary.
func (n *routeNode) child(segment string) *routeNode {
	if n.children == nil {
		n.children = map[string]*routeNode{}
	}
	if n.children[segment] == nil {
		n.children[segment] = &routeNode{}
	}
	return n.children[segment]
}

// routeSegments splits the name of an HTTP call into its method, host and path segments, and replaces the obvious ids.
func routeSegments(name string) []string {
	method, target, isHTTP := strings.Cut(withoutIDs(name), " ")
	if !isHTTP {
		return []string{name}
	}
	parts := strings.Split(target, "/")
	// The instances of a service differ in their IP addresses.
	if u := (url.URL{Host: parts[0]}); net.ParseIP(u.Hostname()) != nil {
		parts[0] = strings.Replace(u.Host, u.Hostname(), wildcard, 1)
	}
	return append([]string{method}, parts...)
}

// withoutIDs replaces the ids in the path of an HTTP call. That also hides the tokens in the URLs of webhooks.
func withoutIDs(name string) string {
	if !strings.Contains(name, " ") {
		return name
	}
	parts := strings.Split(name, "/")
	for i := 1; i < len(parts); i++ {
		if isID(parts[i]) {
			parts[i] = wildcard
		}
	}
	return strings.Join(parts, "/")
}

// isID reports whether a path segment has a digit, and is not a version such as "v2".
func isID(segment string) bool {
	isVersion := len(segment) == 2 && segment[0] == 'v'
	return !isVersion && strings.ContainsAny(segment, "0123456789")
}
