package calltrees

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
)

// fault is what goes wrong in the first run of a node.
type fault string

const (
	none fault = ""

	failsEarly fault = "fails before its work"
	failsLate  fault = "fails after its work"
	panics     fault = "panics after it has written its reply"

	lostReply fault = "its reply is lost"
	cutReply  fault = "its reply is cut"
	repeated  fault = "its request arrives twice"

	callerTimesOut fault = "outlasts its caller's time-out"
	serverTimesOut fault = "outlasts its time-out middleware"
	abandoned      fault = "a breaker gives it up without cancelling it"
)

var faults = []fault{failsEarly, failsLate, panics, lostReply, cutReply, repeated, callerTimesOut, serverTimesOut, abandoned}

// style is how a node runs its work.
type style string

const (
	inline style = ""
	// inTask uses tm.Go, and inCancelledTask does so after a deferred cancel.
	inTask          style = "in tm.Go"
	inCancelledTask style = "in tm.Go, with a deferred cancel"
	// idempotent keeps its replies in memory, and repeats them for an idempotency key.
	idempotent style = "with stored replies"
)

// node is the function of a transaction, or a handler with the way in which it is called.
type node struct {
	id    string
	route *route // nil at the root
	style style
	// writes and reads say whether it inserts a row, and whether it gets a page from nginx's cache.
	writes, reads bool
	calls         []*node
	// fallback is called if the call of this node fails.
	fallback *node
	fault    fault

	fired atomic.Bool
	// stalled, if not nil, makes the handler wait, and tells its caller when it does.
	stalled chan struct{}
}

// fires reports whether the node has the fault, and this is the first time.
func (n *node) fires(f fault) bool { return n.fault == f && !n.fired.Swap(true) }

// expects reports whether the node has the fault still ahead of it.
func (n *node) expects(f fault) bool { return n.fault == f && !n.fired.Load() }

// generator makes one tree.
type generator struct {
	*rand.Rand
	name   string
	routes []*route
	nodes  []*node
}

const maxDepth = 3

// generate returns the nodes of a tree, the root first.
func generate(r *rand.Rand, name string, routes []*route, faultCount int) []*node {
	g := &generator{Rand: r, name: name, routes: routes}
	root := g.node(nil)
	g.branch(root, 1+g.IntN(3), 1)
	called := g.nodes[1:]
	for range faultCount {
		g.addFault(pick(g, called))
	}
	return g.nodes
}

func pick[T any](g *generator, from []T) T { return from[g.IntN(len(from))] }

func (g *generator) node(r *route) *node {
	n := &node{
		id: fmt.Sprint(g.name, "-", len(g.nodes)), route: r, writes: g.IntN(4) > 0, reads: g.IntN(8) == 0,
		style: pick(g, []style{inline, inline, inline, inTask, inCancelledTask, idempotent}),
	}
	if n.style == idempotent && (r == nil || r.streams || !r.hasHeaders) {
		n.style = inline
	}
	g.nodes = append(g.nodes, n)
	return n
}

// route picks an RPC framework as often as one of the many ways over HTTP.
func (g *generator) route() *route {
	overHTTP := g.IntN(3) > 0
	for {
		if r := pick(g, g.routes); r.overHTTP == overHTTP {
			return r
		}
	}
}

func (g *generator) branch(parent *node, calls, depth int) {
	for range calls {
		child := g.node(g.route())
		parent.calls = append(parent.calls, child)
		if depth < maxDepth {
			g.branch(child, max(g.IntN(4)-1, 0), depth+1)
		}
	}
}

func (g *generator) addFault(n *node) {
	for n.fault == none || !n.route.canHave(n.fault) {
		n.fault = pick(g, faults)
	}
	if n.fallback == nil && (n.fault == abandoned || g.IntN(3) > 0) {
		n.fallback = g.node(g.route())
	}
}

// String draws the tree below n.
func (n *node) String() string {
	parts := []string{n.id}
	add := func(present bool, text string) {
		if present {
			parts = append(parts, text)
		}
	}
	if n.route != nil {
		parts = append(parts, n.route.name)
	}
	add(n.reads, "reads")
	add(n.writes, "writes")
	add(n.style != inline, string(n.style))
	add(n.fault != none, "FAULT: "+string(n.fault))
	text := strings.Join(parts, "; ")
	for _, child := range n.calls {
		text += indent("\n" + child.String())
		if child.fallback != nil {
			text += indent("\nor else " + child.fallback.String())
		}
	}
	return text
}

func indent(text string) string { return strings.ReplaceAll(text, "\n", "\n    ") }
